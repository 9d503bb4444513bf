/** Helpers that run commands on a fleet's laptop. */
import { execFileSync } from 'node:child_process'
import { symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../../scripts/daemon-process.ts'
import { testBuild } from '../harness/test-builds.ts'
import { Fleet, type FleetOptions, type Machine } from './machines.ts'

interface Operator {
  /** Returns a command's output. @throws if it fails */
  readonly skein: (line: string) => Promise<string>
  /** Returns a command's error output. @throws if it succeeds */
  readonly errorOf: (line: string) => Promise<string>
}

/** Starts the machines, and gives the laptop the single executable as `skein`. */
export async function startFleet(count: number, options?: FleetOptions): Promise<Fleet & Operator> {
  const { path } = await testBuild('current')
  const fleet = await Fleet.start(count, options)
  const { laptop } = fleet
  symlinkSync(path, join(laptop.home, 'bin/skein'))
  const operator: Operator = {
    skein: (line) => laptop.run('skein', ...line.split(' ')),
    async errorOf(line) {
      const { status, stdout, stderr } = await laptop.try('skein', ...line.split(' '))
      if (status === 0) throw new Error(`${line} succeeded:\n${stdout}${stderr}`)
      return stderr
    },
  }
  return Object.assign(fleet, operator)
}

export function containerPids(machine: Machine): Promise<string> {
  return machine.run("find /var/lib/skein /srv -path '*/tasks/*' -name pid | xargs -r awk 1")
}

/** Puts the files of the npm package in `/srv/npm`, and Node in `/srv/node`. */
export async function uploadNpmPackage({ laptop }: Fleet, machine: Machine): Promise<void> {
  execFileSync(process.execPath, [join(ROOT, 'scripts/compile.ts')])
  const modules =
    'classic-level abstract-level level-* maybe-combine-errors module-error is-buffer node-gyp-build koffi @koromix'
  const files = `skein package.json dist build/native ${modules.replaceAll(/\S+/g, 'node_modules/$&')}`
  const send = `cd "$0" && tar -c ${files} | ssh root@${machine.name} 'mkdir /srv/npm && tar -x -C /srv/npm'`
  await laptop.run('sh', '-c', send, ROOT)
  await machine.upload(process.execPath, '/srv/node')
}
