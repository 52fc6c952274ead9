"""Browser tests of the console. harness, sites and user are the tools; each other module has the cases of one area."""
