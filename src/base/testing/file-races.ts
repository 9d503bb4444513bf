/**
 * Deterministic races with code that uses the file system. The interference runs just before one
 * asynchronous call is handed to the kernel, and every such moment gets its turn. Calls of other
 * tests would be counted too, so tests that use this must be serial.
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

/** The content of the file that stands in for one of the host. */
export const HOST_SECRET = 'only for the host'

/** A container's root, and beside it a directory that stands in for the host's files. */
export class RaceScene implements AsyncDisposable {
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
    const place = join(this.root, path)
    if (!existsSync(place)) return
    renameSync(place, join(this.root, '.swapped'))
    symlinkSync(join(this.host, target), place)
  }

  /** Names, metadata and contents of the host's files. */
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

/** Runs `work` and calls `interfere` at this round's moment. Losing the race may fail the work. */
type Race = <T>(work: () => Promise<T>, interfere: () => void) => Promise<PromiseSettledResult<T>>

/**
 * Repeats `round` with a new scene for each file system call that its race makes. The last round
 * has no interference, and its work must succeed.
 */
export async function atEveryStep(
  round: (scene: RaceScene, race: Race) => Promise<void>,
): Promise<void> {
  for (let step = 1, calls = 1; calls >= step - 1; step += 1) {
    await using scene = new RaceScene()
    calls = 0
    await round(scene, async (work, interfere) => {
      const hook = createHook({
        init(_id, type) {
          if (type.startsWith('FSREQ') && ++calls === step) interfere()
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
