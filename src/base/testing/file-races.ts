/**
 * Creates deterministic races against code that uses the file system. A test's `interfere` callback
 * runs just before one asynchronous call is passed to the kernel, and the test is repeated for
 * every call. Calls made by other tests would be counted too, so tests that use this must be
 * serial.
 */
import { createHook } from 'node:async_hooks'
import {
  existsSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  readdirSync,
  renameSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/** The content of the simulated host files. */
export const HOST_SECRET = 'only for the host'

/** The asynchronous resources of Node's file system calls and of the addon's file jobs. */
const FILE_CALL = /^(?:FSREQ|listNames$|(?:inspect|create|link)Files$)/

/** A container's root, next to a directory that represents the host's files. */
export class RaceFixture implements AsyncDisposable {
  readonly base = mkdtempSync(join(tmpdir(), 'skein-race-'))
  readonly root = join(this.base, 'root')
  /** Contains `secret` and `inner/secret`. */
  readonly host = join(this.base, 'host')

  constructor() {
    mkdirSync(this.root)
    mkdirSync(join(this.host, 'inner'), { recursive: true, mode: 0o700 })
    for (const name of ['secret', 'inner/secret']) {
      writeFileSync(join(this.host, name), HOST_SECRET, { mode: 0o600 })
    }
  }

  /** Replaces `path` in the root with a symbolic link to `target` in the host's directory. */
  swap(path: string, target = ''): void {
    const victim = join(this.root, path)
    if (!existsSync(victim)) return
    renameSync(victim, join(this.root, '.swapped'))
    symlinkSync(join(this.host, target), victim)
  }

  /** Returns the names, metadata and contents of the host's files. */
  hostState(): readonly string[] {
    const names = readdirSync(this.host, { recursive: true, encoding: 'utf8' })
    return ['.', ...names.toSorted()].map((name) => {
      const stats = lstatSync(join(this.host, name))
      const content = stats.isFile() ? readFileSync(join(this.host, name), 'utf8') : ''
      const { mode, uid, gid, nlink, mtimeMs } = stats
      return [name, mode.toString(8), uid, gid, nlink, mtimeMs, content].join(' ')
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await rm(this.base, { recursive: true })
  }
}

/**
 * Runs `work`, and calls `interfere` just before the file system call that this round targets. The
 * work may fail if it loses the race.
 */
type Race = <T>(work: () => Promise<T>, interfere: () => void) => Promise<PromiseSettledResult<T>>

/**
 * Repeats `round` with a new fixture for each file system call that its work makes. The last round
 * has no interference, and its work must succeed.
 */
export async function atEveryStep(
  round: (fixture: RaceFixture, race: Race) => Promise<void>,
): Promise<void> {
  for (let step = 1, calls = 1; calls >= step - 1; step += 1) {
    await using fixture = new RaceFixture()
    calls = 0
    await round(fixture, async (work, interfere) => {
      const hook = createHook({
        init(_id, type) {
          if (FILE_CALL.test(type) && ++calls === step) interfere()
        },
      }).enable()
      const [result] = await Promise.allSettled([work()])
      hook.disable()
      if (calls === 0) throw new Error('the work made no asynchronous file system call')
      if (calls < step && result.status === 'rejected') throw result.reason
      return result
    })
  }
}
