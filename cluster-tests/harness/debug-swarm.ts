/** Services without a shell, and clients that debug them. */
import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process'
import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { SKEIN, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { tarEnd, tarMember } from '../../src/formats/tar/tar-writer.ts'
import type { TestSwarm } from './swarm.ts'

export const BARE_IMAGE = 'bare:1'

/** The image has only `/httpd`, `/sleep` and a page. It needs a static BusyBox. */
export async function importBareImage(swarm: TestSwarm): Promise<void> {
  const path = join(swarm.directory, 'bare.tar')
  await writeFile(path, [
    tarMember({ path: 'httpd', mode: 0o755 }, await readFile('/bin/busybox')),
    tarMember({ path: 'sleep', type: 'hardlink', linkPath: 'httpd', mode: 0o755 }),
    tarMember({ path: 'index.html' }, Buffer.from('bare\n')),
    tarEnd(),
  ])
  await skeinOk(swarm.node(0), 'image', 'import', path, BARE_IMAGE)
}

export function untilNoDebugContainer(daemon: Daemon): Promise<unknown> {
  const list = (): Promise<string> => skeinOk(daemon, 'ps', '-aq', '--filter', 'name=debug-')
  return until('the removal of the debug container', async () => (await list()) === '')
}

/** A running `skein debug`. */
export class DebugClient implements Disposable {
  readonly process: ChildProcessWithoutNullStreams
  readonly exitCode: Promise<unknown>
  output = ''

  /** script(1) provides the terminal, and joins the arguments into a shell command. */
  constructor(daemon: Daemon, args: readonly string[], { hasTerminal = false } = {}) {
    const argv = ['--host', `unix://${daemon.socket}`, 'debug', ...args]
    this.process = hasTerminal
      ? spawn('script', ['-qec', `stty rows 31 cols 97; ${SKEIN} ${argv.join(' ')}`, '/dev/null'])
      : spawn(SKEIN, argv)
    for (const stream of [this.process.stdout, this.process.stderr])
      stream.on('data', (chunk: Buffer) => (this.output += chunk.toString()))
    this.exitCode = once(this.process, 'close').then(([code]: unknown[]) => code)
  }

  until(text: string): Promise<unknown> {
    return until(`"${text}" from skein debug`, () => Promise.resolve(this.output.includes(text)))
  }

  [Symbol.dispose](): void {
    this.process.kill('SIGKILL')
  }
}
