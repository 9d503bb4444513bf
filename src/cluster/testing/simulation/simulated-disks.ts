/**
 * In-memory disks for simulated machines. A member keeps its keys and its membership in files, and
 * real I/O would finish at an arbitrary virtual time. While the disks exist, they therefore replace
 * the functions of `node:fs/promises` for paths under `/simulated/`, and reject those that they do
 * not implement. They also move `setImmediate` from `node:timers/promises` to virtual time.
 */
import fs from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import timers from 'node:timers/promises'
import { assert, defined } from '../../../base/assert.ts'
import { delay } from '../../../base/clock.ts'
import type { Random } from '../../../base/random.ts'
import type { SimulatedProcess } from '../../../mesh/testing/simulation/simulated-process.ts'
import type { Simulation } from '../../../mesh/testing/simulation/simulation.ts'
import type { Stores } from '../../../raft/index.ts'
import { SlowLogStore } from '../../../raft/testing/slow-log-store.ts'
import { MemoryLogStore, MemorySnapshotStore } from '../../../raft/testing.ts'

const ROOT = '/simulated/'
/** A synced write takes up to this long. */
const SYNC_MAX_MS = 10
const FILE_FUNCTIONS = ['mkdir', 'open', 'readdir', 'readFile', 'rename', 'rm', 'stat'] as const

/** The disks of all machines. Only one instance may exist at a time. */
export class SimulatedDisks implements Disposable {
  readonly #disks = new Map<string, SimulatedDisk>()
  readonly #originals = { fs: { ...fs }, setImmediate: timers.setImmediate }

  constructor(simulation: Simulation) {
    for (const [name, original] of Object.entries(fs)) {
      if (typeof original !== 'function') continue
      const simulated = FILE_FUNCTIONS.find((candidate) => candidate === name)
      const replacement = (path: unknown, ...rest: unknown[]): unknown => {
        if (typeof path !== 'string' || !path.startsWith(ROOT))
          return Reflect.apply(original, fs, [path, ...rest])
        assert(simulated !== undefined, `the simulated disk does not implement ${name}`)
        const disk = defined(this.#disks.get(path.split('/')[2] ?? ''), `the disk of ${path}`)
        return disk[simulated](path, rest[0] as string)
      }
      Object.assign(fs, { [name]: replacement })
    }
    const setImmediate = (): Promise<void> => new Promise((resolve) => simulation.after(0, resolve))
    Object.assign(timers, { setImmediate })
    syncBuiltinESMExports()
  }

  add(name: string, random: Random): SimulatedDisk {
    const disk = new SimulatedDisk(`${ROOT}${name}`, random)
    this.#disks.set(name, disk)
    return disk
  }

  [Symbol.dispose](): void {
    Object.assign(fs, this.#originals.fs)
    Object.assign(timers, { setImmediate: this.#originals.setImmediate })
    syncBuiltinESMExports()
  }
}

/** One machine's files and Raft stores. Directories exist implicitly. */
export class SimulatedDisk {
  readonly directory: string
  readonly #random: Random
  readonly #files = new Map<string, Uint8Array>()
  readonly #log = new MemoryLogStore()
  readonly #snapshots = new MemorySnapshotStore()
  #process: SimulatedProcess | undefined

  constructor(directory: string, random: Random) {
    this.directory = directory
    this.#random = random
  }

  /** Hands the disk to a new process. The previous one may have died with the log open. */
  async mount(process: SimulatedProcess): Promise<void> {
    this.#process = process
    await this.#log.close()
  }

  readonly raftStores = (directory: string): Stores => {
    // A member checks that its log directory is not empty.
    this.#files.set(`${directory}/raft/log`, new Uint8Array())
    const components = { disk: this.#log, clock: this.#clock, random: this.#random }
    return { logStore: new SlowLogStore(components, SYNC_MAX_MS), snapshotStore: this.#snapshots }
  }

  async mkdir(): Promise<void> {}

  async open(path: string, flags: string): Promise<object> {
    assert(['r', 'r+', 'w'].includes(flags), `the simulated disk cannot open files with "${flags}"`)
    const handle = {
      chmod: async () => {},
      writeFile: async (content: Uint8Array) => void this.#files.set(path, content),
      sync: () => delay(this.#clock, this.#random.integer(SYNC_MAX_MS + 1)),
      [Symbol.asyncDispose]: async () => {},
    }
    if (flags !== 'r+') return handle
    // A member uses this mode only to erase a key file that it has replaced or removed.
    const { length: size } = await this.readFile(path)
    return { ...handle, stat: async () => ({ size, nlink: 0 }), writeFile: async () => {} }
  }

  async readdir(path: string): Promise<string[]> {
    const names = this.#pathsUnder(path).map((file) => file.slice(path.length).split('/')[1] ?? '')
    return [...new Set(names)]
  }

  async readFile(path: string): Promise<Uint8Array> {
    const content = this.#files.get(path)
    if (content !== undefined) return content
    throw noSuchFile(path)
  }

  async rename(from: string, to: string): Promise<void> {
    this.#files.set(to, defined(this.#files.get(from), from))
    this.#files.delete(from)
  }

  async rm(path: string): Promise<void> {
    for (const file of [path, ...this.#pathsUnder(path)]) this.#files.delete(file)
  }

  /** Finds no file. A member uses it only to reserve space, and this disk never fills up. */
  async stat(path: string): Promise<never> {
    throw noSuchFile(path)
  }

  get #clock(): SimulatedProcess {
    return defined(this.#process, `the process that uses ${this.directory}`)
  }

  #pathsUnder(directory: string): string[] {
    return [...this.#files.keys()].filter((file) => file.startsWith(`${directory}/`))
  }
}

function noSuchFile(path: string): Error {
  return Object.assign(new Error(`${path}: no such file`), { code: 'ENOENT' })
}
