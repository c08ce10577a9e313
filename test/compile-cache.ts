/**
 * `npm test` gives its processes a compile cache, which is in use by now. The programs that tests
 * start must not inherit it: some have no permission to write, or run on a faulty disk.
 */
delete process.env.NODE_COMPILE_CACHE;
