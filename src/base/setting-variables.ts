/** Every flag of the daemon has an environment variable. Messages name the one that was used. */

/** Returns the variable for a daemon flag, such as `SKEIN_DATA_DIR` for `data-dir`. */
export function variableName(flag: string): string {
  return `SKEIN_${flag.toUpperCase().replaceAll('-', '_')}`
}

/** Matches `--name`, or `"--name" flag` as in Docker's errors, but not inside a quoted value. */
const FLAG_MENTION = /"--([a-z-]+)" flag|(?<![^\s(])--([a-z-]+)/g

/** Replaces the flags in a message with their variables, if those are among `variables`. */
export function withVariableNames(message: string, variables: readonly string[] = []): string {
  return message.replaceAll(FLAG_MENTION, (mention, quoted?: string, plain?: string) => {
    const variable = variableName(quoted ?? plain ?? '')
    return variables.includes(variable) ? variable : mention
  })
}
