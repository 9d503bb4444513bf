/** The flags of `skein daemon` with which a node finds its swarm. */
import { JOIN_TOKEN_FILE_DEFAULT } from '../../setup/daemon-options.ts'
import type { Flag } from '../parser/command.ts'

export const DISCOVERY_FLAGS: readonly Flag[] = [
  {
    name: 'discovery',
    kind: 'string',
    help:
      'Discover other nodes on the local network over UDP port 2377 ("on", "off") ' +
      '(default "on")',
  },
  {
    name: 'seed',
    kind: 'list',
    value: 'host[:port]',
    help:
      'Address or host name of a swarm node to try while nodes are unreachable; ' +
      'host names are resolved on every attempt',
  },
  {
    name: 'join-token-file',
    kind: 'string',
    value: 'path',
    help:
      'Join a swarm as a worker with the token in this file, as soon as a manager is reachable ' +
      `(default ${JOIN_TOKEN_FILE_DEFAULT} if it exists and the data directory is the default)`,
  },
]
