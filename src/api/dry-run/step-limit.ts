/** The number of requests that one dry run or validation can hold. */
export const STEPS_MAX = 5000

/** The total size of those requests, which hold all secrets and configs of a stack. */
export const STEPS_BYTES_MAX = 64 * 1024 * 1024
