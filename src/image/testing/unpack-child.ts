/** Runs the unpacker child process in user mode, without a daemon, for tests. */
import { spawn, type ChildProcessByStdio } from 'node:child_process'
import { closeSync, mkdtempSync, openSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Readable, Writable } from 'node:stream'
import { fileURLToPath } from 'node:url'
import { sha256 } from '../oci/digest.ts'
import type { UnpackLimits } from '../unpack/layer-unpacker.ts'
import { INDEX_FILES, type UnpackRequest } from '../unpack/protocol.ts'

/** Starts a child that unpacks its input into `directory`. */
export function startUnpacking(
  directory: string,
  limits: UnpackLimits,
): ChildProcessByStdio<Writable, Readable, null> {
  const settings = { mode: 'user', allowDevices: false, diffId: sha256(new Uint8Array(0)) } as const
  const request: UnpackRequest = { directory, ...settings, ...limits }
  const program = fileURLToPath(new URL('../unpack/child.ts', import.meta.url))
  const temporary = mkdtempSync(join(tmpdir(), 'skein-description-'))
  const files = Object.keys(INDEX_FILES).map((name) => openSync(join(temporary, name), 'w+'))
  const child = spawn(process.execPath, ['--no-warnings', program, JSON.stringify(request)], {
    stdio: ['pipe', 'pipe', 'inherit', ...files],
    env: {},
  })
  for (const file of files) closeSync(file)
  rmSync(temporary, { recursive: true })
  return child as ChildProcessByStdio<Writable, Readable, null>
}
