/** The names of the systemd units that several parts of Skein refer to. */

export const DAEMON_UNIT = 'skein.service'

/** The default parent slice of tasks. Limits on this unit apply to all of them together. */
export const TASK_SLICE = 'skein.slice'

/** Stops the tasks at shutdown; see `setup/system/shutdown-unit.ts`. */
export const SHUTDOWN_UNIT = 'skein-tasks.service'
