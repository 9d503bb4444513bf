/** Packs the initial RAM disk of a guest: BusyBox, an init script and a few kernel modules. */
import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdirSync, mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { SYSTEM_PATH } from '../../src/base/testing/system-path.ts'

export const BUSYBOX = '/bin/busybox'

/** The content of an initial RAM disk. */
export interface RamDisk {
  /** The path of the script that runs as PID 1. */
  readonly script: string
  /** Kernel modules to load. Dependencies are added automatically. */
  readonly modules: readonly string[]
  /** A static BusyBox for the guest's architecture. Defaults to this machine's. */
  readonly busybox?: string
}

/** The modules are in `BASE/lib/modules/RELEASE`. */
interface ModuleTree {
  readonly base: string
  readonly release: string
}

export function packRamDisk(ramDisk: RamDisk, tree: ModuleTree): Buffer {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'skein-initrd-'))
  for (const name of ['bin', 'modules']) mkdirSync(join(folder.path, name))
  copyFileSync(ramDisk.busybox ?? BUSYBOX, join(folder.path, 'bin/busybox'))
  copyFileSync(ramDisk.script, join(folder.path, 'init'))
  for (const [index, module] of withDependencies(ramDisk.modules, tree).entries()) {
    const name = `${String(index).padStart(2, '0')}-${basename(module)}`
    copyFileSync(module, join(folder.path, 'modules', name))
  }
  const pack = `find modules -name '*.xz' -exec xz --decompress {} + &&
    chmod 755 init bin/busybox && find . | busybox cpio -o -H newc | gzip -1`
  return execFileSync('sh', ['-c', pack], {
    cwd: folder.path,
    maxBuffer: 64 << 20,
    stdio: ['ignore', 'pipe', 'ignore'],
  })
}

/** Returns the module paths in dependency order. */
function withDependencies(modules: readonly string[], { base, release }: ModuleTree): string[] {
  const paths = modules.flatMap((module) =>
    execFileSync('modprobe', ['-d', base, '-S', release, '--show-depends', module], {
      encoding: 'utf8',
      env: { PATH: SYSTEM_PATH },
    })
      .split('\n')
      .filter((line) => line.startsWith('insmod '))
      .map((line) => line.split(' ')[1] ?? ''),
  )
  return [...new Set(paths)]
}
