/**
 * Explains why a container did not start, using the phrases from which Docker's clients derive
 * their exit code. Source: docker CLI `cli/command/container/run.go`, `toStatusError`.
 */

/** The failure as it is reported to the client. */
interface StartFailure {
  readonly message: string
  readonly exitCode: number
}

const MESSAGE_PREFIX = 'failed to create task for container'

/** Converts an error message from the runtime or from the node itself. */
export function describeStartFailure(error: string): StartFailure {
  const reason = error.replace(/^(?:starting container failed: )?(?:container \w+: )?/, '')
  if (/executable file .* not found|exec.*no such file or directory/i.test(reason)) {
    const phrase = 'executable file not found in $PATH'
    const program = /^executable file `(.*)` not found/.exec(reason)?.[1]
    const detail = program === undefined ? `${phrase}: ${reason}` : `exec: "${program}": ${phrase}`
    return { message: `${MESSAGE_PREFIX}: ${detail}`, exitCode: 127 }
  }
  if (/exec.*permission denied|is a directory/i.test(reason)) {
    return { message: `${MESSAGE_PREFIX}: ${reason.toLowerCase()}`, exitCode: 126 }
  }
  // This is how crun reports a command that is a directory or another non-regular file.
  if (/open executable: operation not permitted/i.test(reason)) {
    const detail = 'permission denied: the command is not a regular file'
    return { message: `${MESSAGE_PREFIX}: ${detail}`, exitCode: 126 }
  }
  return { message: reason, exitCode: 128 }
}
