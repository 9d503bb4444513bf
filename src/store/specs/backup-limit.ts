/** @limit volumes Backup of the swarm's state. Hundreds of services need only a few MB. */
export const BACKUP_BYTES_MAX = 64 * 1024 * 1024
