/** The size limit of a swarm's backup. A few hundred services with their secrets need a few MB. */
export const BACKUP_BYTES_MAX = 64 * 1024 * 1024
