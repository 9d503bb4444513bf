/** Parses the SSH destinations that `skein machine` accepts. */
import { isIPv6 } from 'node:net'
import { withoutSocket } from '../../cli/client/machine-list.ts'
import { CommandError } from '../../cli/parser/command.ts'

const DESTINATION =
  /^(?:(?<user>[\w.][\w.@\\$+-]*)@)?(?<host>\w[\w.+-]*|\[[\da-f:.]+\])(?::(?<port>\d{1,5}))?$/i

/**
 * Converts `[USER@]HOST[:PORT]`, with or without `ssh://`, to the URL that a context stores. HOST
 * may be an alias from the user's SSH configuration, or an IPv6 address.
 * @throws CommandError
 */
export function parseDestination(text: string): string {
  const address = text
    .trim()
    .replace(/^ssh:\/\/(.*?)\/?$/i, (_url, rest: string) => rest.replaceAll('%40', '@'))
    .replace(/[^@]+$/, (host) => (isIPv6(host) ? `[${host}]` : host))
  const { user, host, port } = DESTINATION.exec(address)?.groups ?? {}
  const login = user === undefined ? '' : `${encodeURIComponent(user)}@`
  const url = `ssh://${login}${host}${port === undefined ? '' : `:${port}`}`
  if (host !== undefined && Number(port) !== 0 && URL.canParse(url)) return url
  throw new CommandError(
    `invalid SSH destination "${text}": must be [USER@]HOST[:PORT] or ssh://[USER@]HOST[:PORT]`,
  )
}

/** Returns a destination as the user would type it. */
export function destinationText(host: string): string {
  return decodeURIComponent(withoutSocket(host).replace('ssh://', ''))
}
