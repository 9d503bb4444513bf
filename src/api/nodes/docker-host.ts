/**
 * Looks for a Docker installation on this host. It only reads files, because a connection to
 * Docker's socket would make systemd start a stopped Docker, and its containers with it.
 */
import { opendir, readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { ignoreErrno } from '../../base/errors.ts'
import { VOLUME_NAME } from '../../store/specs/local-volume.ts'

const SETTINGS = '/etc/docker/daemon.json'

/** The default data directories of Docker's packages and of its snap. */
const DATA_ROOTS = ['/var/lib/docker', '/var/snap/docker/common/var-lib-docker']

/** Docker's files are absent on most nodes, and closed to a daemon that is not root. */
const ignoreUnreadable = ignoreErrno('ENOENT', 'ENOTDIR', 'EACCES')

export interface DockerVolumeJson {
  readonly Name: string
  /** The directory with the volume's files. */
  readonly Path: string
}

/** Returns those of the named volumes that Docker has, unless they are empty. */
export async function findDockerVolumes(names: readonly string[]): Promise<DockerVolumeJson[]> {
  if (names.length === 0) return []
  const configured = await configuredRoot()
  const found: DockerVolumeJson[] = []
  for (const Name of names.filter((name) => VOLUME_NAME.test(name))) {
    for (const root of configured === undefined ? DATA_ROOTS : [configured]) {
      const Path = join(root, 'volumes', Name, '_data')
      await using directory = await opendir(Path).catch(ignoreUnreadable)
      if (await directory?.read()) found.push({ Name, Path })
    }
  }
  return found
}

async function configuredRoot(): Promise<string | undefined> {
  const text = await readFile(SETTINGS, 'utf8').catch(ignoreUnreadable)
  return /"data-root"\s*:\s*"(\/[^"]*)"/.exec(text ?? '')?.[1]
}

/** Whether something other than the daemon's own socket, or a link to it, exists at `path`. */
export async function isForeignSocket(path: string, ownPath: string): Promise<boolean> {
  const [found, own] = await Promise.all(
    [path, ownPath].map((each) => stat(each).catch(ignoreUnreadable)),
  )
  return found !== undefined && (found.ino !== own?.ino || found.dev !== own.dev)
}
