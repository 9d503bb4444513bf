/** The unpacking child without its daemon, in user mode. For tests. */
import { spawn } from 'node:child_process'
import type { ChildProcessByStdio } from 'node:child_process'
import { closeSync, mkdtempSync, openSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Readable, Writable } from 'node:stream'
import { fileURLToPath } from 'node:url'
import { sha256 } from '../oci/digest.ts'
import type { UnpackLimits } from '../unpack/layer-unpacker.ts'
import { DESCRIPTION_FILES } from '../unpack/protocol.ts'
import type { UnpackOrder } from '../unpack/protocol.ts'

/** Starts a child that unpacks its input into `directory`. */
export function startUnpacking(
  directory: string,
  limits: UnpackLimits,
): ChildProcessByStdio<Writable, Readable, null> {
  const how = { mode: 'user', allowDevices: false, diffId: sha256(new Uint8Array(0)) } as const
  const order: UnpackOrder = { directory, ...how, ...limits }
  const program = fileURLToPath(new URL('../unpack/child.ts', import.meta.url))
  const place = mkdtempSync(join(tmpdir(), 'skein-description-'))
  const files = Object.keys(DESCRIPTION_FILES).map((name) => openSync(join(place, name), 'w+'))
  const child = spawn(process.execPath, ['--no-warnings', program, JSON.stringify(order)], {
    stdio: ['pipe', 'pipe', 'inherit', ...files],
    env: {},
  })
  for (const file of files) closeSync(file)
  rmSync(place, { recursive: true })
  return child as ChildProcessByStdio<Writable, Readable, null>
}
