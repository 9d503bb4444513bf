/**
 * Why a container did not start, in the words by which docker's clients choose their exit code.
 * Source: docker CLI `cli/command/container/run.go`, `toStatusError`.
 */

/** What a client is told. */
interface StartFault {
  readonly message: string
  readonly exitCode: number
}

const BEGINNING = 'failed to create task for container'

/** From the runtime's words, or the node's own. */
export function startFault(words: string): StartFault {
  const said = words.replace(/^(?:starting container failed: )?(?:container \w+: )?/, '')
  if (/executable file .* not found|exec.*no such file or directory/i.test(said)) {
    const message = `${BEGINNING}: executable file not found in $PATH: ${said}`
    return { message, exitCode: 127 }
  }
  if (/exec.*permission denied|is a directory/i.test(said)) {
    return { message: `${BEGINNING}: ${said.toLowerCase()}`, exitCode: 126 }
  }
  return { message: said, exitCode: 128 }
}
