/** A real repository in a temporary directory, with a clock that a test can move ahead. */
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { ExecutionContext } from 'ava'
import { systemClock, type Clock } from '../../../base/clock.ts'
import { systemRandom } from '../../../base/random.ts'
import { parseResticSettings } from '../../../formats/restic-settings.ts'
import { toolEnvironment } from '../../../host/run-command.ts'
import { LockRecords } from '../lock-records.ts'
import { Repository } from '../repository.ts'
import { tagsOf } from '../snapshots.ts'

export class TestRepository {
  readonly directory = fs.mkdtempSync(join(tmpdir(), 'skein-restic-'))
  readonly path = join(this.directory, 'repository')
  /** The environment of a user's own restic. */
  readonly env = { ...toolEnvironment(), RESTIC_REPOSITORY: this.path, RESTIC_PASSWORD: 'secret' }
  skippedMs = 0
  floorMs = 0
  readonly #clock: Clock = {
    monotonicMs: () => systemClock.monotonicMs() + this.skippedMs,
    wallMs: () => systemClock.wallMs(),
    floorMs: () => this.floorMs,
    after: (delayMs, callback) => systemClock.after(delayMs, callback),
  }

  constructor(t: ExecutionContext) {
    t.teardown(() => fs.rmSync(this.directory, { recursive: true }))
  }

  /** Each call stands for a new daemon on the node `name`. */
  async openOn(name: string): Promise<{ repository: Repository; locks: LockRecords }> {
    const base = { clock: this.#clock, random: systemRandom, nodeId: name }
    const locks = await LockRecords.open(base, join(this.directory, name, 'locks.json'))
    const text = `RESTIC_REPOSITORY=${this.path}\nRESTIC_PASSWORD=secret`
    const repository = await Repository.open({
      ...base,
      locks,
      signal: new AbortController().signal,
      settings: parseResticSettings(Buffer.from(text), 'file'),
      network: { environment: {}, certsDirectory: this.directory },
      cacheDirectory: join(this.directory, name, 'cache'),
    })
    return { repository, locks }
  }

  /** Backs up the same megabyte each time, and returns the snapshot's ID. */
  upload(repository: Repository, sequence = 1): Promise<string> {
    const { directory } = this
    const file = join(directory, 'db')
    if (!fs.existsSync(file)) fs.writeFileSync(file, randomBytes(1 << 20))
    const volumes = [{ name: 'db', id: 'id', sizeBytes: 1 << 20 }]
    const tags = tagsOf({ service: 'db', replica: '1', volumes }, sequence)
    return repository.upload({ directory, names: ['db'], tags, hostname: 'n1' })
  }

  async restic(...args: readonly string[]): Promise<string> {
    return (await promisify(execFile)('restic', ['--no-cache', ...args], { env: this.env })).stdout
  }

  /** Returns the paths of the complete files of one kind, largest first. */
  files(kind: 'locks' | 'data' | 'index' | 'snapshots'): string[] {
    return fs
      .globSync(join(this.path, kind, '**'))
      .filter((path) => /\/[\da-f]{64}$/.test(path))
      .toSorted((a, b) => sizeOf(b) - sizeOf(a))
  }
}

function sizeOf(path: string): number {
  return fs.statSync(path, { throwIfNoEntry: false })?.size ?? 0
}
