/** What there is of all that could leak: on the machine, in each node's kernel, daemon and data. */
import { existsSync, lstatSync, readFileSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { hasErrno } from '../../src/base/json-file.ts'
import { api, until } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { runInside } from '../harness/hosts.ts'
import type { HostSwarm, TestHosts } from '../harness/hosts.ts'
import type { Figures, Snapshot } from './growth.ts'
import type { MemoryReport } from './probe.ts'

/** Where control groups of tasks are, below the root of each hierarchy. */
const CONTROL_GROUPS = '/sys/fs/cgroup'

/**
 * Parts of a data directory with limits that a few minutes do not reach: images from peers stay for
 * an hour, Raft's log is written anew after some megabytes, and snapshots have the ids of the last
 * 10,000 requests.
 */
const LIMITED = ['images', 'swarm/raft', 'swarm/snapshots']

/** All there is. `tasks`: the ids of all there ever were. */
export async function snapshot(
  hosts: TestHosts,
  swarm: HostSwarm,
  tasks: ReadonlySet<string>,
): Promise<Snapshot> {
  const places: Record<string, Figures> = {
    machine: machineFigures(tasks),
    store: await storeFigures(swarm.node(0)),
    // People load and remove images there; copies that others fetched are not gone at once.
    'images of n1': { files: treeOf(join(swarm.node(0).dataDirectory, 'images')).files },
  }
  for (const [index, daemon] of swarm.daemons.entries()) {
    places[daemon.options.name] = await nodeFigures(daemon, hosts.names[index] ?? '')
  }
  return places
}

/** The environment with which a daemon of this name can be measured (`probe.ts`). */
export function environmentOf(name: string): Record<string, string> {
  const probe = new URL('probe.ts', import.meta.url).href
  return {
    NODE_OPTIONS: `--expose-gc --import=${probe}`,
    SKEIN_CHURN_REPORT: reportOf(name),
    TMPDIR: temporaryOf(name),
  }
}

/** Where a daemon has its temporary files. */
export function temporaryOf(name: string): string {
  return join(tmpdir(), name)
}

/** Where the probe writes its report. */
function reportOf(name: string): string {
  return join(tmpdir(), `${name}.memory`)
}

/** Everything that belongs to no node alone. The machine's control groups are not all the test's. */
function machineFigures(tasks: ReadonlySet<string>): Figures {
  const trees = [
    CONTROL_GROUPS,
    ...namesIn(CONTROL_GROUPS).map((name) => join(CONTROL_GROUPS, name)),
  ]
  const groups = trees.flatMap((tree) => namesIn(join(tree, 'skein')))
  return {
    processes: namesIn('/proc').filter((name) => /^\d+$/.test(name)).length,
    mounts: linesOf(readFileSync('/proc/self/mountinfo', 'utf8')),
    'control groups': groups.filter((name) => tasks.has(name)).length,
    'files in /run': treeOf('/run', ['tmp']).files,
  }
}

async function nodeFigures(daemon: Daemon, namespace: string): Promise<Figures> {
  const { objectBytes, bufferBytes, residentBytes } = await memoryOf(daemon)
  const data = treeOf(daemon.dataDirectory, LIMITED)
  const kernel = (...command: readonly string[]): number =>
    linesOf(runInside(namespace, ...command))
  return {
    snapshots: namesIn(join(daemon.dataDirectory, 'swarm/snapshots')).length,
    'bytes of objects': objectBytes,
    'bytes of buffers': bufferBytes,
    'bytes of resident memory': residentBytes,
    'file descriptors': namesIn(`/proc/${daemon.pid}/fd`).length,
    'files in the data directory': data.files,
    'bytes in the data directory': data.bytes,
    'files in the temporary directory': treeOf(temporaryOf(daemon.options.name)).files,
    links: kernel('ip', '-o', 'link'),
    addresses: kernel('ip', '-o', 'address'),
    routes: kernel('ip', 'route', 'show', 'table', 'all'),
    rules: kernel('ip', 'rule'),
    'forwarding entries': kernel('bridge', 'fdb'),
    'permanent neighbours': kernel('ip', 'neighbour', 'show', 'nud', 'permanent'),
    'lines of nftables': kernel('nft', '-y', 'list', 'ruleset'),
    'lines of IPVS': linesOf(textOf(`/proc/${daemon.pid}/net/ip_vs`)),
  }
}

/** The store as the API gives it. */
async function storeFigures(manager: Daemon): Promise<Figures> {
  const tables = ['nodes', 'services', 'tasks', 'networks'].map(async (table) => {
    const rows = (await api(manager.socket, 'GET', `/${table}`)) as readonly unknown[]
    return [table, rows.length] as const
  })
  return Object.fromEntries(await Promise.all(tables))
}

async function memoryOf(daemon: Daemon): Promise<MemoryReport> {
  const path = reportOf(daemon.options.name)
  rmSync(path, { force: true })
  daemon.signal('SIGUSR2')
  await until('the report of memory', () => Promise.resolve(existsSync(path)))
  return JSON.parse(readFileSync(path, 'utf8')) as MemoryReport
}

/** Files and bytes below a directory on its disk, without those below `except`. */
function treeOf(
  directory: string,
  except: readonly string[] = [],
): { readonly files: number; readonly bytes: number } {
  const skipped = except.map((path) => join(directory, path))
  const device = lstatSync(directory, { throwIfNoEntry: false })?.dev
  const left = [directory]
  let [files, bytes] = [0, 0]
  for (const parent of left) {
    for (const path of namesIn(parent).map((name) => join(parent, name))) {
      const facts = lstatSync(path, { throwIfNoEntry: false })
      if (facts?.dev !== device || skipped.includes(path)) continue
      files += 1
      if (facts?.isDirectory() === true) left.push(path)
      else bytes += facts?.size ?? 0
    }
  }
  return { files, bytes }
}

/** Names in a directory; none when it went meanwhile. */
function namesIn(directory: string): string[] {
  return unlessGone(() => readdirSync(directory)) ?? []
}

function textOf(path: string): string {
  return unlessGone(() => readFileSync(path, 'utf8')) ?? ''
}

function unlessGone<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'ENOTDIR', 'ESRCH')) return undefined
    throw error
  }
}

function linesOf(text: string): number {
  return text.split('\n').filter((line) => line.trim() !== '').length
}
