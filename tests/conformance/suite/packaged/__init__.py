"""The cases of tests/conformance/release/packages. Each gets an empty directory, whose parent all of them share."""
