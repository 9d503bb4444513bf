/** A directory of device nodes that stands in for /dev/bus/usb. */
import { execFileSync } from 'node:child_process'
import { closeSync, mkdirSync, mkdtempSync, openSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import type { DeviceMapping } from '../../store/specs/device-options.ts'

export class StandInBus implements Disposable {
  readonly path = mkdtempSync(join(tmpdir(), 'skein-bus-'))
  /** Gives the directory a path below /dev, without creating anything there. */
  readonly #descriptor = openSync(this.path, 'r')
  readonly mapping: DeviceMapping = {
    source: `/dev/fd/${this.#descriptor}`,
    target: '/dev/bus/usb',
    access: 'rw',
  }

  /** Containers need a rule for `1:11` (kmsg). The major number 60 is reserved for experiments. */
  plugIn(name: string, number: string): void {
    const path = join(this.path, name)
    mkdirSync(dirname(path), { recursive: true })
    execFileSync('mknod', ['--mode=660', path, 'c', ...number.split(':')])
  }

  unplug(name: string): void {
    rmSync(join(this.path, name), { recursive: true })
  }

  [Symbol.dispose](): void {
    closeSync(this.#descriptor)
    rmSync(this.path, { recursive: true })
  }
}

/** Returns a shell command that prints `missing`, `opened` or the error. It writes no data. */
export function tryOpening(path: string): string {
  return `if [ -c ${path} ]; then (true >${path} && echo opened) 2>&1; else echo missing; fi`
}
