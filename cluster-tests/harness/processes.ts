/** Reads from the kernel what really runs, without asking Skein. */
import { existsSync, readFileSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { hasErrno } from '../../src/base/errors.ts'

const CGROUP_ROOT = '/sys/fs/cgroup'

/** The main process of a container. */
export interface Container {
  readonly pid: number
  readonly env: ReadonlyMap<string, string>
}

export function listPids(): number[] {
  return listDirectory('/proc')
    .map(Number)
    .filter((pid) => pid > 0)
}

/** Finds the init process of each PID namespace below ours that has started a test workload. */
export function listContainers(): Container[] {
  return listPids().flatMap((pid) => {
    if (!/^NSpid:\t\d+\t1$/m.test(readText(`/proc/${pid}/status`))) return []
    const pairs = readText(`/proc/${pid}/environ`).matchAll(/([^\0=]+)=([^\0]*)/g)
    const env = new Map(pairs.map(([, name = '', value = '']) => [name, value]))
    return env.has('TASK') ? [{ pid, env }] : []
  })
}

/** Lists the processes in a network namespace, followed by their descendants. */
export function processesIn(namespace: string): number[] {
  const { ino } = statSync(`/run/netns/${namespace}`)
  const all = listPids()
  const children = Map.groupBy(all, (pid) => {
    return Number(/^PPid:\t(\d+)/m.exec(readText(`/proc/${pid}/status`))?.[1])
  })
  const found = new Set(
    all.filter((pid) => ignoreMissing(() => statSync(`/proc/${pid}/ns/net`).ino) === ino),
  )
  for (const pid of found) for (const child of children.get(pid) ?? []) found.add(child)
  return [...found]
}

export function signalAll(pids: readonly number[], signal: NodeJS.Signals): void {
  for (const pid of pids) ignoreMissing(() => process.kill(pid, signal))
}

/** Returns the directories of these tasks' cgroups, in every hierarchy. */
export function cgroupsOf(tasks: Iterable<string>): string[] {
  const parents = ['', ...listDirectory(CGROUP_ROOT)].map((name) =>
    join(CGROUP_ROOT, name, 'skein'),
  )
  return [...tasks].flatMap((task) => parents.map((path) => join(path, task))).filter(existsSync)
}

export function isFrozen({ env }: Container): boolean {
  return cgroupsOf([env.get('TASK') ?? '']).some(
    (group) =>
      readText(join(group, 'cgroup.freeze')).startsWith('1') ||
      /^FR(?:OZEN|EEZING)/.test(readText(join(group, 'freezer.state'))),
  )
}

/** Returns an empty list if the directory no longer exists. */
export function listDirectory(directory: string): string[] {
  return ignoreMissing(() => readdirSync(directory)) ?? []
}

export function readText(path: string): string {
  return ignoreMissing(() => readFileSync(path, 'utf8')) ?? ''
}

/** `/proc` also answers with EACCES while a process is exiting. */
export function ignoreMissing<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'ENOTDIR', 'ESRCH', 'EACCES')) return undefined
    throw error
  }
}
