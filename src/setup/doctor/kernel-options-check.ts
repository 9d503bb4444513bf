/** Compares the running kernel with the options that Skein uses. */
import { existsSync, readFileSync } from 'node:fs'
import { release as kernelRelease } from 'node:os'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import { nameList } from '../../base/wording.ts'
import { KERNEL_FEATURES, moduleName } from '../../host/requirements/kernel-options.ts'
import type { KernelFeature } from '../../host/requirements/kernel-options.ts'
import { pass, warn, type Check, type Finding } from './finding.ts'

const NAME = 'kernel options'

const ADVICE =
  'use a kernel that has them; if they are modules, install the package that holds them, ' +
  'such as linux-modules-extra on Ubuntu'

/** What a host reveals about its kernel. Each part is undefined if its files are missing. */
interface Kernel {
  /** The options that are enabled, each with `y` or `m`. */
  readonly options: ReadonlyMap<string, string> | undefined
  /** Whether a module is built in, installed or loaded. */
  readonly hasModule: ((name: string) => boolean) | undefined
}

export function kernelOptionsCheck(root = '/', release = kernelRelease()): Check {
  return { name: NAME, run: () => Promise.resolve(checkKernel(readKernel(root, release))) }
}

function checkKernel(kernel: Kernel): readonly Finding[] {
  if (kernel.options === undefined && kernel.hasModule === undefined) {
    return [pass(NAME, "not checked, because the kernel's configuration and modules are not here")]
  }
  const lacking = KERNEL_FEATURES.flatMap((feature) => {
    const missing = missingOptions(feature, kernel)
    const text = `${nameList(missing, Infinity)}, needed for ${feature.purpose}`
    return missing.length === 0 ? [] : [{ ...feature, missing, text }]
  })
  const warnings = lacking
    .filter(({ isRequired }) => isRequired)
    .map(({ text }) => warn(NAME, `the kernel lacks ${text}`, ADVICE))
  if (warnings.length > 0) return warnings
  const summary =
    kernel.options === undefined
      ? "the required modules are present, but the kernel's configuration is not here"
      : 'the required options are enabled'
  const notes = lacking.map(({ missing, purpose }) => `${purpose} (lacks ${missing[0]})`)
  return [pass(NAME, notes.length === 0 ? summary : `${summary}; unavailable: ${notes.join(', ')}`)]
}

function missingOptions({ flags, modules }: KernelFeature, kernel: Kernel): string[] {
  const { options, hasModule } = kernel
  return [...modules, ...flags].flatMap((option) => {
    if (options?.has(option) === false) return [`CONFIG_${option}`]
    const mustLoad = modules.includes(option) && options?.get(option) !== 'y'
    const name = moduleName(option)
    return mustLoad && hasModule?.(name) === false ? [`the module ${name}`] : []
  })
}

function readKernel(root: string, release: string): Kernel {
  const read = (path: string): string | undefined => {
    if (!existsSync(join(root, path))) return undefined
    const bytes = readFileSync(join(root, path))
    return (path.endsWith('.gz') ? gunzipSync(bytes) : bytes).toString()
  }
  const directory = `lib/modules/${release}`
  const config =
    read('proc/config.gz') ?? read(`boot/config-${release}`) ?? read(`${directory}/config`)
  const settings = config?.matchAll(/^CONFIG_(\w+)=([ym])$/gm)
  const options = settings && new Map(settings.map(([, name = '', value = '']) => [name, value]))
  const [installed, builtIn] = ['dep', 'builtin'].map((list) =>
    read(`${directory}/modules.${list}`),
  )
  if (installed === undefined || builtIn === undefined) return { options, hasModule: undefined }
  const files = `${installed}\n${builtIn}`.matchAll(/([\w-]+)\.ko\b/g)
  const names = new Set(files.map(([, name = '']) => name.replaceAll('-', '_')))
  const hasModule = (name: string): boolean =>
    names.has(name) || existsSync(join(root, 'sys/module', name))
  return { options, hasModule }
}
