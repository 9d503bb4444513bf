/** The variables that the launcher sets for the daemon. */

/** The path of the executable that the launcher looks after. */
export const LAUNCHED_VARIABLE = 'SKEIN_LAUNCHED'

/** Set to 1 if the launcher will roll this release back unless it is confirmed. */
export const ON_TRIAL_VARIABLE = 'SKEIN_ON_TRIAL'

/** Whether this process was started as a release on trial. It stays true after a confirmation. */
export function wasStartedOnTrial(): boolean {
  return process.env[ON_TRIAL_VARIABLE] === '1'
}
