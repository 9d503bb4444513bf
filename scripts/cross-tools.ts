/** The Debian packages that building for another architecture needs. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { defined } from '../src/base/assert.ts'
import { findTool } from '../src/host/find-tool.ts'
import { PROCESSORS, type Processor } from './processors.ts'

const systemRoot = (machine: string): string => `/usr/${machine}-linux-gnu`

const findQemu = (machine: string): string | undefined =>
  findTool(`qemu-${machine}`) ?? findTool(`qemu-${machine}-static`)

/** Returns why this machine cannot build for `processor`, with the fix, or undefined if it can. */
export function crossBuildProblem(processor: Processor): string | undefined {
  if (processor === process.arch) return undefined
  const { machine, debian } = PROCESSORS[processor]
  const hasFile = (path: string): boolean => existsSync(join(systemRoot(machine), path))
  const isInstalled = {
    [`gcc-${machine.replace('_', '-')}-linux-gnu`]:
      findTool(`${machine}-linux-gnu-gcc`) !== undefined,
    [`libc6-dev-${debian}-cross`]: hasFile('include/stdio.h'),
    [`libstdc++6-${debian}-cross`]: hasFile('lib/libstdc++.so.6'),
    'qemu-user': findQemu(machine) !== undefined,
  }
  const missing = Object.keys(isInstalled).filter((name) => isInstalled[name] === false)
  if (missing.length === 0) return undefined
  return `the tools to build for ${processor} are missing; on Debian, run: apt install ${missing.join(' ')}`
}

/** Returns the command prefix that runs a program for `processor`. */
export function emulatorFor(processor: Processor): readonly string[] {
  if (processor === process.arch) return []
  const { machine } = PROCESSORS[processor]
  return [defined(findQemu(machine), 'QEMU'), '-L', systemRoot(machine)]
}
