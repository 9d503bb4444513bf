/** @limit deployments Requests in one deployment or dry run. */
export const STEPS_MAX = 5000

/** @limit deployments Specs, secrets and configs in one deployment or dry run, in base64. */
export const STEPS_BYTES_MAX = 64 * 1024 * 1024
