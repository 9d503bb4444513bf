/** The services that run during a chaos test. Each tells a client what it really is and has. */
import { backupLabels } from '../harness/backups.ts'

export interface Workload {
  readonly name: string
  readonly port?: number
  /**
   * Set for a database. With `reported`, a failover may lose rows if `status` says so. `uncopied`
   * limits that to the rows that have never reached a second disk.
   */
  readonly loss?: 'never' | 'reported' | 'uncopied'
  readonly flags: readonly string[]
  /** The default is {@link SERVER}. */
  readonly script?: string
}

export interface Stack {
  readonly name: string
  readonly port: number
}

export const LAN = '172.31.90'
/** The address of the test itself, which no partition cuts off. */
export const SANDBOX_ADDRESS = `${LAN}.254`

export const IMAGES = ['hello:1', 'hello:2', 'hello:3'] as const
export const SECRETS = ['cert', 'key']
export const NETWORK = 'backend'
export const JOB = 'report'
export const PAIRED = 'paired'
export const TAKEOVER_DELAY_MS = 3_000
export const BACKED_UP = 'pinned'
/** The name that `backupLabels` refers to. */
export const REPOSITORY_SECRET = 'repository'
export const TILL = { name: 'till', port: 8086 }
/** A client deploys the first of these stacks, and the second comes from a channel. */
export const SHOP: Stack = { name: 'shop', port: 8090 }
export const KIOSK: Stack = { name: 'kiosk', port: 8091 }

/** Lets the test recognise a container's process. */
export const IDENTITY = [
  'SERVICE={{.Service.Name}}',
  'TASK={{.Task.ID}}',
  'NODE={{.Node.Hostname}}',
  'SLOT={{.Task.Slot}}',
]

/**
 * Serves the service's name at `/`, its node's at `/node` and its rows at `/rows`. `/cgi-bin/put?N`
 * answers `stored by SERVICE` once row N is on the disk. The brackets reveal a row that was only
 * partly written. The files are in `/dev`, which is in memory, so the server starts on a full disk.
 */
export const SERVER = `[ -z "$BROKEN" ] || exit 1
[ ! -e /run/secrets/key ] || cmp /run/secrets/cert /run/secrets/key || exit 2
mkdir -p /dev/www/cgi-bin && cd /dev/www || exit 3
echo "$SERVICE" >index.html
echo "$NODE" >node
ln -s /data/rows rows
echo '#!/bin/sh
printf "Content-Type: text/plain\\r\\n\\r\\n"
echo "[$QUERY_STRING]" >>/data/rows && sync /data/rows /data && echo stored by '"$SERVICE" >cgi-bin/put
chmod +x cgi-bin/put
trap 'exit 0' TERM
httpd -f & wait`

const volume = (name: string): string[] => ['--mount', `src=${name},dst=/data`]
const labels = (...pairs: readonly string[]): string[] => pairs.flatMap((pair) => ['--label', pair])
const SECRET_FLAGS = SECRETS.flatMap((name) => ['--secret', name])
const HEALTH_FLAGS = ['--health-cmd', 'wget -q -O /dev/null 127.0.0.1', '--health-interval', '3s']

export const WORKLOADS: readonly Workload[] = [
  {
    name: 'web',
    port: 8080,
    flags: [...['--replicas', '3', '--network', NETWORK], ...SECRET_FLAGS, ...HEALTH_FLAGS],
  },
  { name: 'agent', port: 8081, flags: ['--mode', 'global'] },
  {
    name: BACKED_UP,
    port: 8082,
    loss: 'never',
    flags: [
      ...volume(BACKED_UP),
      ...backupLabels('*/30 * * * * *'),
      // No snapshot may expire before the test has had the chance to restore it.
      ...labels('skein.volumes=pin', 'skein.backup.keep=1000'),
    ],
  },
  {
    name: 'moving',
    port: 8083,
    loss: 'never',
    flags: [...volume('moving'), '--network', NETWORK, ...labels('skein.volumes=move')],
  },
  {
    name: 'copied',
    port: 8084,
    loss: 'reported',
    flags: [
      ...volume('copied'),
      ...labels('skein.volumes=move', 'skein.volumes.copy=*/20 * * * * *'),
    ],
  },
  { name: JOB, flags: ['--mode', 'replicated-job', ...volume('moving')], script: 'ls /data' },
  {
    name: PAIRED,
    port: 8085,
    loss: 'uncopied',
    flags: [
      ...volume(PAIRED),
      ...SECRET_FLAGS,
      ...HEALTH_FLAGS,
      ...labels(`skein.standby=${TAKEOVER_DELAY_MS}ms`, 'skein.standby.copy-interval=4s'),
      // The rows in the kept volumes are evidence.
      ...labels('skein.standby.remove-kept=off'),
    ],
  },
]

/** Returns the arguments of the command that creates the service. */
export function createCommand({ name, port, flags, script = SERVER }: Workload): string[] {
  return [
    ...['service', 'create', '--detach', '--name', name, '--restart-delay', '1s', ...flags],
    ...(name === JOB ? [] : ['--update-monitor', '2s', '--rollback-monitor', '2s']),
    ...(port === undefined ? [] : ['--publish', `${port}:80`]),
    ...IDENTITY.flatMap((variable) => ['--env', variable]),
    ...[IMAGES[0], 'sh', '-c', script],
  ]
}
