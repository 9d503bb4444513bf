/**
 * Runs a private dockerd (Debian's `docker.io`). It gets its own network and mount namespaces, data,
 * sockets, cgroups and containerd, so it cannot interfere with any other Docker on the machine.
 * `DOCKER_SERVICE_PREFER_OFFLINE_IMAGE` stops it from querying an unreachable registry before each
 * task, so that Docker is measured at its best.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { SYSTEM_PATH } from '../../../src/base/testing/system-path.ts'
import { Daemon } from './daemon.ts'

const DOCKERD = '/usr/sbin/dockerd'

/** dockerd always writes a key to `/etc/docker`, so a private directory is mounted there. */
const SCRIPT = `etc=$1; shift
  ip link set lo up && mkdir -p /etc/docker && mount --bind "$etc" /etc/docker &&
  exec "$@"`

interface DockerdOptions {
  /** A folder with another release of dockerd and the programs that it starts. */
  readonly programs?: string
  /** The content of `daemon.json`. */
  readonly configuration?: object
}

/**
 * Prepares a dockerd that keeps all its files in `directory` and listens on `docker.sock` there.
 * `isolation` is the command prefix that gives it private network and mount namespaces.
 */
export function privateDockerd(
  directory: string,
  isolation: readonly string[],
  { programs, configuration = {} }: DockerdOptions = {},
): Daemon {
  const socketPath = join(directory, 'docker.sock')
  const settings = join(directory, 'daemon.json')
  writeFileSync(settings, JSON.stringify(configuration))
  const command = [
    programs === undefined ? DOCKERD : join(programs, 'dockerd'),
    `--config-file=${settings}`,
    `--cgroup-parent=/${basename(directory)}`,
    `--data-root=${join(directory, 'data')}`,
    `--exec-root=${join(directory, 'exec')}`,
    `--host=unix://${socketPath}`,
    `--pidfile=${join(directory, 'pid')}`,
  ]
  mkdirSync(join(directory, 'etc'))
  const [file = '', ...prefix] = isolation
  return new Daemon(directory, socketPath, {
    file,
    args: [...prefix, 'sh', '-c', SCRIPT, 'sh', join(directory, 'etc'), ...command],
    env: {
      DOCKER_SERVICE_PREFER_OFFLINE_IMAGE: '1',
      ...(programs === undefined ? {} : { PATH: `${programs}:${SYSTEM_PATH}` }),
    },
  })
}
