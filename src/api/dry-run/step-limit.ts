/** The number of requests that one dry run or validation can hold. */
export const STEPS_MAX = 5000
