/**
 * Describes what a test task does, so that one test serves runtimes with and without a shell. A
 * program becomes either a shell script or the arguments of `test-module.c`.
 */

export type Step =
  /** Prints a line on standard output or standard error. */
  | readonly ['print' | 'print-error', text: string]
  | readonly ['print-variable', name: string]
  /** Prints the content of a file, or its size in bytes. */
  | readonly ['print-file' | 'print-size', path: string]
  /** Prints each number of the range on a line, with five digits. */
  | readonly ['print-numbers', first: number, last: number]
  /** Writes to standard output without ending the line. */
  | readonly ['write-zeros', count: number]
  | readonly ['write-byte', value: number]
  /** Appends a line to a file, and prints "cannot write" if that fails. */
  | readonly ['append', path: string, text: string]
  | readonly ['sleep', milliseconds: number]
  | readonly ['exit', code: number]

export type Program = readonly Step[]

/** Sleeps for longer than any test takes. */
export const IDLE: Step = ['sleep', 600_000]

/** Prints "up" and keeps running. */
export const STAYS_UP: Program = [['print', 'up'], IDLE]

/** Returns the command that runs `program` in an image with busybox. */
export function shellCommand(program: Program): string[] {
  return ['sh', '-c', program.map(toShell).join('; ')]
}

function toShell(step: Step): string {
  switch (step[0]) {
    case 'print':
      return `echo '${step[1]}'`
    case 'print-error':
      return `echo '${step[1]}' >&2`
    case 'print-variable':
      return `echo "$${step[1]}"`
    case 'print-file':
      return `cat ${step[1]}`
    case 'print-size':
      return `wc -c <${step[1]}`
    case 'print-numbers':
      return `seq -w ${String(step[1]).padStart(5, '0')} ${String(step[2]).padStart(5, '0')}`
    case 'write-zeros':
      return `head -c ${step[1]} /dev/zero`
    case 'write-byte':
      return `printf '\\${step[1].toString(8)}'`
    case 'append':
      return `(echo '${step[2]}' >>${step[1]}) 2>/dev/null || echo cannot write`
    case 'sleep':
      return `sleep ${step[1] / 1000}`
    case 'exit':
      return `exit ${step[1]}`
    default:
      return step satisfies never
  }
}
