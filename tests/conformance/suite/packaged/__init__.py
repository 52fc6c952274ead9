"""The cases of tests/conformance/packages. Each gets an empty directory, whose parent all of them share."""
