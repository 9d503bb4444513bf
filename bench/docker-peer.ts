/**
 * Runs dockerd (Debian's `docker.io`) as a peer. It gets its own network and mount namespaces,
 * data, sockets, cgroups and containerd, so it cannot interfere with any other Docker on the
 * machine. `DOCKER_SERVICE_PREFER_OFFLINE_IMAGE` stops it from querying an unreachable registry
 * before each task, so that Docker is measured at its best.
 */
import { mkdirSync, mkdtempSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { Daemon } from './daemon.ts'
import { startManager } from './manager-peer.ts'
import type { Peer } from './peer.ts'

const DOCKERD = '/usr/sbin/dockerd'

/** dockerd always writes a key to `/etc/docker`, so a private directory is mounted there. */
const SCRIPT = `etc=$1; shift
  ip link set lo up && mkdir -p /etc/docker && mount --bind "$etc" /etc/docker &&
  exec ${DOCKERD} "$@"`

/** The swarm's listen address inside the namespace. */
const LISTEN_ADDRESS = '127.0.0.1:2377'

/**
 * Starts dockerd in a directory under `parent` and makes it a manager.
 * @throws if `docker.io` is not installed
 */
export async function startDocker(parent: string): Promise<Peer> {
  const directory = mkdtempSync(join(parent, 'docker-'))
  const socketPath = join(directory, 'docker.sock')
  const settings = join(directory, 'daemon.json')
  writeFileSync(settings, '{}')
  const options = [
    `--config-file=${settings}`,
    `--cgroup-parent=/${basename(directory)}`,
    `--data-root=${join(directory, 'data')}`,
    `--exec-root=${join(directory, 'exec')}`,
    `--host=unix://${socketPath}`,
    `--pidfile=${join(directory, 'pid')}`,
  ]
  mkdirSync(join(directory, 'etc'))
  const daemon = new Daemon(directory, socketPath, {
    file: 'unshare',
    args: ['--net', '--mount', 'sh', '-c', SCRIPT, 'sh', join(directory, 'etc'), ...options],
    env: { DOCKER_SERVICE_PREFER_OFFLINE_IMAGE: '1' },
  })
  return startManager({ name: 'docker', directory, daemon, listenAddress: LISTEN_ADDRESS })
}
