/** Tells the previous release why this one could not start, which it reports after the rollback. */
import { errorText } from '../../base/errors.ts'
import { wasStartedOnTrial } from '../../host/launch-variables.ts'

/** Does nothing unless this release is on trial. @throws `error`, always */
export async function noteFailedStart(error: unknown): Promise<never> {
  if (!wasStartedOnTrial()) throw error
  try {
    const { openInstallation } = await import('./local-installation.ts')
    await (await openInstallation()).noteProblem(errorText(error))
  } catch (failure) {
    process.stderr.write(`cannot record why the daemon did not start: ${errorText(failure)}\n`)
  }
  throw error
}
