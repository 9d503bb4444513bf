/**
 * An error raised by a client of the API, whose message is printed as is. As in Docker, the exit
 * code is 1, or 125 for an invalid flag.
 */
export class CommandError extends Error {
  override readonly name = 'CommandError'
  readonly exitCode: number
  /** Whether to print the usage line after the message. */
  readonly showUsage: boolean

  constructor(
    message: string,
    options: ErrorOptions & { readonly exitCode?: number; readonly showUsage?: boolean } = {},
  ) {
    super(message, options)
    this.exitCode = options.exitCode ?? 1
    this.showUsage = options.showUsage ?? false
  }
}
