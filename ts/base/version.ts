/** The version of this package; a test compares it with package.json. */
export const VERSION = "0.6.0";
