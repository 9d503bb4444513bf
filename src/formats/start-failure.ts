/**
 * Explains why a runtime could not start a command. The API has no error codes for these failures,
 * so Docker's clients derive their exit code from phrases in the message, which come from runc.
 * Source: docker CLI `cli/command/container/run.go`, `toStatusError`.
 */

/** The exit code that shells use for a command that cannot be executed. */
export const EXIT_CODE_NOT_RUNNABLE = 126
/** The exit code that shells use for a command that does not exist. */
export const EXIT_CODE_NOT_FOUND = 127

/** Rewrites crun's messages so that they contain the phrases that clients look for. */
export function toDockerWording(reason: string): string {
  const program = /^executable file `(.*)` not found/.exec(reason)?.[1]
  if (program !== undefined) return notFoundText(program)
  // This is how crun reports a command that is a directory or another non-regular file.
  if (/open executable: operation not permitted/i.test(reason)) {
    return 'permission denied: the command is not a regular file'
  }
  return reason.replaceAll(
    /No such file or directory|Permission denied|Is a directory|Not a directory/g,
    (phrase) => phrase.toLowerCase(),
  )
}

/**
 * Replaces the phrases that clients look for with the names of their error numbers, for a failure
 * that has nothing to do with the container's command.
 */
export function withoutExitCodePhrases(reason: string): string {
  return reason
    .replaceAll(/no such file or directory/gi, 'ENOENT')
    .replaceAll(/permission denied/gi, 'EACCES')
    .replaceAll(/is a directory/gi, 'EISDIR')
    .replaceAll(/not a directory/gi, 'ENOTDIR')
}

/** Returns Docker's error message for a program that does not exist. */
export function notFoundText(program: string): string {
  const problem = program.includes('/')
    ? `stat ${program}: no such file or directory`
    : 'executable file not found in $PATH'
  return `exec: "${program}": ${problem}`
}

/** Returns the message of the last entry in a runtime's JSON log. An entry may span lines. */
export function lastLogMessage(log: string): string | undefined {
  const entry = log
    .trim()
    .split(/\n(?=\{)/)
    .at(-1)
  if (!entry) return undefined
  try {
    return (JSON.parse(entry) as { readonly msg?: string }).msg
  } catch {
    // Old versions of crun do not escape every character of the message.
    return entry
  }
}

/** Returns the exit code for a message in Docker's wording, if it has a specific one. */
export function startFailureExitCode(message: string): number | undefined {
  if (/executable file not found|no such file or directory/.test(message))
    return EXIT_CODE_NOT_FOUND
  return /permission denied|is a directory/.test(message) ? EXIT_CODE_NOT_RUNNABLE : undefined
}
