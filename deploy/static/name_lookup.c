/* Linked into the static binary. A static glibc still loads the modules that /etc/nsswitch.conf names, and those of another
 * glibc version can crash it. This restricts host name lookups to the two sources that are built in. */
#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "the static binary needs glibc 2.34 or newer to resolve host names"
#endif

[[gnu::constructor]] static void use_built_in_name_lookup(void) {
    __nss_configure_lookup("hosts", "files dns");
}
