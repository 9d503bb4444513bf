/** The CPU architectures that Skein is packaged for, and the prebuilt dependencies for each. */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const ROOT = join(import.meta.dirname, '..')

/**
 * Maps Node's name for an architecture to the kernel's (`uname -m`) and Debian's, and to the largest
 * page size that a kernel for it can have.
 */
export const PROCESSORS = {
  x64: { machine: 'x86_64', debian: 'amd64', pageBytesMax: 4096 },
  arm64: { machine: 'aarch64', debian: 'arm64', pageBytesMax: 65_536 },
} as const

/** An architecture, named as in `process.arch`. */
export type Processor = keyof typeof PROCESSORS

export function isProcessor(name: string): name is Processor {
  return Object.hasOwn(PROCESSORS, name)
}

interface PackageLock {
  readonly packages: Readonly<
    Record<string, { readonly version: string; readonly integrity: string }>
  >
}

/**
 * Returns a `node_modules` directory that contains Node and koffi for `processor`, at the versions
 * in the lock file. For an architecture other than this machine's, npm downloads them.
 */
export function modulesFor(processor: Processor): string {
  if (processor === process.arch) return join(ROOT, 'node_modules')
  const lock = JSON.parse(readFileSync(join(ROOT, 'package-lock.json'), 'utf8')) as PackageLock
  const names = [`node-linux-${processor}`, `@koromix/koffi-linux-${processor}`]
  const locked = names.map((name) => {
    const path = `node_modules/${name}`
    const entry = lock.packages[path]
    // Leave out the `cpu` field, which npm would check against this machine.
    return [path, { version: entry?.version, integrity: entry?.integrity }] as const
  })
  const dependencies = Object.fromEntries(names.map((name) => [name, '*']))
  const packages = { '': { dependencies }, ...Object.fromEntries(locked) }
  const text = JSON.stringify({ lockfileVersion: 3, packages })

  const directory = join(ROOT, 'build', `linux-${processor}`)
  const marker = join(directory, 'installed.json')
  if (!existsSync(marker) || readFileSync(marker, 'utf8') !== text) {
    mkdirSync(directory, { recursive: true })
    writeFileSync(join(directory, 'package.json'), JSON.stringify({ dependencies }))
    writeFileSync(join(directory, 'package-lock.json'), text)
    const quiet = ['--no-audit', '--no-fund', '--loglevel=error']
    execFileSync('npm', ['ci', '--ignore-scripts', '--prefer-offline', ...quiet], {
      cwd: directory,
      stdio: ['ignore', 'ignore', 'inherit'],
    })
    writeFileSync(marker, text)
  }
  return join(directory, 'node_modules')
}
