/** The flags of `skein daemon` that serve the dashboard on the network. */
import type { Flag } from '../parser/command.ts'
import { isOff } from './daemon-values.ts'
import { missingFlag, parseAddress, parseTls, type ReadOption } from './port-flags.ts'
import type { DashboardPortOptions } from '../../http/port-settings.ts'

const EXAMPLE_PORT = 9443

export const UI_FLAGS: readonly Flag[] = [
  {
    name: 'ui-addr',
    kind: 'string',
    value: 'address',
    help:
      `Serve the web dashboard over HTTPS at this address, such as :${EXAMPLE_PORT}; users sign in ` +
      'with a token from "skein ui token" (default "off")',
  },
  {
    name: 'ui-tls-cert',
    kind: 'string',
    value: 'path',
    help: 'Certificate chain for the dashboard (PEM) (default: a self-signed certificate)',
  },
  {
    name: 'ui-tls-key',
    kind: 'string',
    value: 'path',
    help: 'Private key for --ui-tls-cert (PEM)',
  },
]

/**
 * Returns undefined if the port is off.
 * @throws CommandError
 */
export function parseUiPort(option: ReadOption): DashboardPortOptions | undefined {
  const text = option('ui-addr')
  if (isOff(text)) return undefined
  const tls = parseTls('ui', option)
  if (text !== undefined) return { ...parseAddress('ui-addr', text, EXAMPLE_PORT), tls }
  if (tls !== undefined) throw missingFlag('ui-tls-cert', `--ui-addr, such as :${EXAMPLE_PORT}`)
  return undefined
}
