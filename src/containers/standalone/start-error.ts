/** Explains why a container did not start, and chooses the exit code that `inspect` shows. */
import {
  EXIT_CODE_NOT_FOUND,
  startFailureExitCode,
  toDockerWording,
} from '../../formats/start-failure.ts'

/** The failure as it is reported to the client. */
interface StartFailure {
  readonly message: string
  readonly exitCode: number
  /** Whether the container's command or mounts are the problem, rather than the node. */
  readonly isInvalid: boolean
}

/** Docker's exit code for a failure that has nothing to do with the command. */
const EXIT_CODE_OTHER = 128

/** Converts an error message from the runtime or from the node itself. */
export function describeStartFailure(error: string): StartFailure {
  const reason = toDockerWording(
    error.replace(/^(?:starting container failed: )?(?:container \w+: )?/, ''),
  )
  const isWrongType = reason.includes('not a directory')
  const exitCode = startFailureExitCode(reason) ?? (isWrongType ? EXIT_CODE_NOT_FOUND : undefined)
  if (exitCode === undefined || !error.startsWith('starting container failed')) {
    return { message: reason, exitCode: EXIT_CODE_OTHER, isInvalid: false }
  }
  return { message: `failed to create task for container: ${reason}`, exitCode, isInvalid: true }
}
