/** The kinds of files in a data directory, by what happens if they are damaged. */
import { readdirSync } from 'node:fs'
import { join, matchesGlob } from 'node:path'

/**
 * The node runs its services again without help. Kinds in different lists are independent, so they
 * can be damaged in the same restart.
 */
export const SURVIVED = {
  images: [
    'images/images.json',
    'images/blobs/sha256/*',
    ...['layer.json', 'index', 'places', 'rest', 'diff/**'].map(
      (name) => `images/layers/*/${name}`,
    ),
  ],
  runs: [
    'tasks/*/task.json',
    '{tasks,containers}/*/process.json',
    '{tasks,containers}/*/memory',
    '{tasks,containers}/*/{pid,monitor.pid,started,exits/*}',
    '{tasks,containers}/*/{hosts,hostname,resolv.conf,resolver.json,health.json}',
    '{tasks,containers}/*/{log,log.tmp,logs/*,*.log}',
    'containers/*/state.json',
  ],
  swarm: [
    'swarm/raft/acknowledged',
    'swarm/raft/level/{LOCK,LOG,LOG.old}',
    'swarm/snapshots/*.snap',
    'swarm/admitted.json',
    'swarm/identities/*',
    'swarm/{alerts,backups,refusals}.json',
  ],
  volumes: [
    'volumes/.records/*',
    'volumes/.users/*',
    'volumes/.copies/*/{identity,marker,scan}',
    'volumes.key',
  ],
  timeline: ['timeline/*'],
  node: [
    '{daemon.lock,disk.ballast,{images,swarm}/.*.spare}',
    'host.json',
    'time-floor',
    'registry-passwords.json',
    'ui-tokens.json',
    'ui-certificate.pem',
    'networks/*.json',
    'networks/containers/*.json',
  ],
} as const

/** The daemon answers, but stays out of the swarm. */
export const STOPS_MEMBERSHIP = [
  'swarm/node.key',
  'swarm/membership.json',
  ...['CURRENT', 'MANIFEST-*', '*.log', '*.ldb'].map((name) => `swarm/raft/level/${name}`),
]

export const STOPS_DAEMON = ['version.json', 'containers/*/container.json']

/** Mounts, the user's own files, and files that have been set aside. */
const SKIPPED = ['{tasks,containers}/*/{rootfs,upper,work,root}', 'volumes/*', '**/*.damaged']

/** Lists the files of one kind, relative to the data directory. */
export function filesOfKind(dataDirectory: string, kind: string): string[] {
  return listFiles(dataDirectory).filter((file) => matchesGlob(file, kind))
}

export function filesOfUnknownKind(dataDirectory: string): string[] {
  const kinds = [...Object.values(SURVIVED).flat(), ...STOPS_MEMBERSHIP, ...STOPS_DAEMON]
  return listFiles(dataDirectory).filter((file) => !kinds.some((kind) => matchesGlob(file, kind)))
}

function listFiles(root: string, directory = ''): string[] {
  return readdirSync(join(root, directory), { withFileTypes: true }).flatMap((entry) => {
    const path = join(directory, entry.name)
    if (!entry.isFile() && !entry.isDirectory()) return []
    if (SKIPPED.some((pattern) => matchesGlob(path, pattern))) return []
    return entry.isFile() ? [path] : listFiles(root, path)
  })
}
