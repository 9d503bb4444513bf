/** Runs the unpacker child process in user mode, without a daemon, for tests. */
import { spawn, type ChildProcessByStdio } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Readable, Writable } from 'node:stream'
import { fileURLToPath } from 'node:url'
import { sha256 } from '../oci/digest.ts'
import type { UnpackLimits } from '../unpack/layer-unpacker.ts'
import { REQUEST_DESCRIPTOR, type UnpackRequest } from '../unpack/protocol.ts'

/** Starts a child that unpacks its input into `directory`. */
export function startUnpacking(
  directory: string,
  limits: UnpackLimits,
): ChildProcessByStdio<Writable, Readable, null> {
  const settings = { mode: 'user', allowDevices: false, diffId: sha256(new Uint8Array(0)) } as const
  const indexDirectory = mkdtempSync(join(tmpdir(), 'skein-description-'))
  const request: UnpackRequest = { directory, indexDirectory, ...settings, ...limits }
  const program = fileURLToPath(new URL('../unpack/child.ts', import.meta.url))
  const child = spawn(process.execPath, ['--no-warnings', program], {
    stdio: ['pipe', 'pipe', 'inherit', 'pipe'],
    env: {},
  })
  const socket = child.stdio[REQUEST_DESCRIPTOR] as Writable
  socket.end(JSON.stringify(request))
  child.once('exit', () => rmSync(indexDirectory, { recursive: true }))
  return child as ChildProcessByStdio<Writable, Readable, null>
}
