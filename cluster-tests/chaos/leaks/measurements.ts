/**
 * Measures every resource that could leak: on the machine, and in each node's kernel state, daemon
 * and data directory.
 */
import { existsSync, lstatSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { api, until, type Daemon } from '../../../scripts/daemon-process.ts'
import { runInside, type HostSwarm, type TestHosts } from '../../harness/hosts.ts'
import type { Measurements, Snapshot } from './growth.ts'
import type { MemoryReport } from './probe.ts'
import { cgroupsOf, listDirectory, listPids, readText } from '../../harness/processes.ts'

/**
 * Parts of the data directory that are excluded from the measurements. Their size is bounded, but
 * they do not reach their limits within minutes: images from peers are kept for an hour, the Raft
 * log is rewritten after several megabytes, snapshots hold the IDs of the last 10,000 requests, and
 * the timeline is rotated at 512 KiB.
 */
const BOUNDED_PATHS = ['images', 'swarm/raft', 'swarm/snapshots', 'timeline']

/** Takes all measurements. `tasks` holds the ID of every task seen so far. */
export async function takeSnapshot(
  hosts: TestHosts,
  swarm: HostSwarm,
  tasks: ReadonlySet<string>,
): Promise<Snapshot> {
  const scopes: Record<string, Measurements> = {
    machine: measureMachine(tasks),
    store: await measureStore(swarm.node(0)),
    // The test loads and removes images on this node. Other nodes keep their copies for a while.
    'images of n1': { files: measureTree(join(swarm.node(0).dataDirectory, 'images')).files },
  }
  for (const [index, daemon] of swarm.daemons.entries()) {
    scopes[daemon.options.name] = await measureNode(daemon, hosts.names[index] ?? '')
  }
  return scopes
}

/** Returns the environment that loads `probe.ts` into the named daemon. */
export function probeEnvironment(name: string): Record<string, string> {
  const probe = new URL('probe.ts', import.meta.url).href
  return {
    NODE_OPTIONS: `--expose-gc --import=${probe}`,
    SKEIN_LEAK_REPORT: reportPath(name),
    TMPDIR: tempDirectory(name),
  }
}

/** Returns a daemon's temporary directory. */
export function tempDirectory(name: string): string {
  return join(tmpdir(), name)
}

/** Where the probe writes its report. */
function reportPath(name: string): string {
  return join(tmpdir(), `${name}.memory`)
}

/** Measures the resources that nodes share. Only the cgroups of this test's tasks are counted. */
function measureMachine(tasks: ReadonlySet<string>): Measurements {
  return {
    processes: listPids().length,
    mounts: countLines(readFileSync('/proc/self/mountinfo', 'utf8')),
    'control groups': cgroupsOf(tasks).length,
    'files in /run': measureTree('/run').files,
  }
}

async function measureNode(daemon: Daemon, namespace: string): Promise<Measurements> {
  const { objectBytes, bufferBytes, residentBytes } = await measureMemory(daemon)
  const data = measureTree(daemon.dataDirectory, BOUNDED_PATHS)
  const countOutputLines = (...command: readonly string[]): number =>
    countLines(runInside(namespace, ...command))
  return {
    snapshots: listDirectory(join(daemon.dataDirectory, 'swarm/snapshots')).length,
    'bytes of objects': objectBytes,
    'bytes of buffers': bufferBytes,
    'bytes of resident memory': residentBytes,
    'file descriptors': listDirectory(`/proc/${daemon.pid}/fd`).length,
    'files in the data directory': data.files,
    'bytes in the data directory': data.bytes,
    'files in the temporary directory': measureTree(tempDirectory(daemon.options.name)).files,
    links: countOutputLines('ip', '-o', 'link'),
    addresses: countOutputLines('ip', '-o', 'address'),
    routes: countOutputLines('ip', 'route', 'show', 'table', 'all'),
    rules: countOutputLines('ip', 'rule'),
    'forwarding entries': countOutputLines('bridge', 'fdb'),
    'permanent neighbours': countOutputLines('ip', 'neighbour', 'show', 'nud', 'permanent'),
    'lines of nftables': countOutputLines('nft', '-y', 'list', 'ruleset'),
    'lines of IPVS': countLines(readText(`/proc/${daemon.pid}/net/ip_vs`)),
  }
}

/** Counts the objects in the store through the API. */
async function measureStore(manager: Daemon): Promise<Measurements> {
  const tables = ['nodes', 'services', 'tasks', 'networks'].map(async (table) => {
    const rows = (await api(manager.socket, 'GET', `/${table}`)) as readonly unknown[]
    return [table, rows.length] as const
  })
  return Object.fromEntries(await Promise.all(tables))
}

async function measureMemory(daemon: Daemon): Promise<MemoryReport> {
  const path = reportPath(daemon.options.name)
  rmSync(path, { force: true })
  daemon.signal('SIGUSR2')
  await until('the memory report', () => Promise.resolve(existsSync(path)))
  return JSON.parse(readFileSync(path, 'utf8')) as MemoryReport
}

/** Counts the files and bytes under a directory, skipping `except` and other file systems. */
function measureTree(
  directory: string,
  except: readonly string[] = [],
): { readonly files: number; readonly bytes: number } {
  const skipped = except.map((path) => join(directory, path))
  const device = lstatSync(directory, { throwIfNoEntry: false })?.dev
  const pending = [directory]
  let [files, bytes] = [0, 0]
  for (const parent of pending) {
    for (const path of listDirectory(parent).map((name) => join(parent, name))) {
      const stats = lstatSync(path, { throwIfNoEntry: false })
      if (stats?.dev !== device || skipped.includes(path)) continue
      files += 1
      if (stats?.isDirectory() === true) pending.push(path)
      else bytes += stats?.size ?? 0
    }
  }
  return { files, bytes }
}

function countLines(text: string): number {
  return text.split('\n').filter((line) => line.trim() !== '').length
}
