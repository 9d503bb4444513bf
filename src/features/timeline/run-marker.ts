/**
 * An empty file whose name says how the daemon last ran: `STATE.BOOT.CRASHES.UNREPORTED`. Renaming
 * is atomic and needs no space, so a daemon that stops on a full disk still counts as stopped.
 */
import { rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { syncPath } from '../../base/durable-file.ts'
import { listDirectory } from '../../base/json-file.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { createDirectory } from './entry-files.ts'

const NAME = /^(running|stopped)\.(\w+)\.(\d+)\.(none|power-cut|daemon-crashed)$/

export type UncleanRestart = 'power-cut' | 'daemon-crashed'

export interface Run {
  readonly isRunning: boolean
  readonly boot: string
  /** The number of times that the daemon has crashed during that boot. */
  readonly crashCount: number
  /** A restart whose alert has not begun yet. */
  readonly unreported: UncleanRestart | undefined
}

export class RunMarker {
  readonly #directory: string
  readonly #changes = new SerialQueue()

  constructor(directory: string) {
    this.#directory = directory
  }

  /** Returns undefined if no daemon has kept a timeline here. @throws a system error */
  async read(): Promise<Run | undefined> {
    const [, state, boot, crashes, unreported] = NAME.exec((await this.#name()) ?? '') ?? []
    if (boot === undefined) return undefined
    return {
      isRunning: state === 'running',
      boot,
      crashCount: Number(crashes),
      unreported: unreported === 'none' ? undefined : (unreported as UncleanRestart),
    }
  }

  /** Resolves once the marker would survive a power cut. @throws a system error */
  write({ isRunning, boot, crashCount, unreported }: Run): Promise<void> {
    const name = [isRunning ? 'running' : 'stopped', boot, crashCount, unreported ?? 'none']
    const path = join(this.#directory, name.join('.'))
    return this.#changes.run(async () => {
      await createDirectory(this.#directory)
      const old = await this.#name()
      await (old === undefined ? writeFile(path, '') : rename(join(this.#directory, old), path))
      await syncPath(this.#directory)
    })
  }

  async #name(): Promise<string | undefined> {
    return (await listDirectory(this.#directory)).find((name) => NAME.test(name))
  }
}
