/**
 * Makes the single executable: a Node whose code is Skein
 * (https://nodejs.org/api/single-executable-applications.html). `src/executable.ts` begins it.
 */
import { execFileSync } from 'node:child_process'
import { copyFileSync, existsSync, mkdirSync, mkdtempSync } from 'node:fs'
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { packageVersion } from '../src/host/program-files.ts'
import { bundle } from './bundle.ts'
import { makeDebianPackage } from './debian.ts'
import { PROCESSORS, isProcessor, modulesFor } from './processors.ts'
import type { Processor } from './processors.ts'
import { HELP, endWithUsage, parseCommandLine, refuse } from './usage.ts'
import { removeLibatomic } from './without-libatomic.ts'

const ROOT = join(import.meta.dirname, '..')

/** As `./skein` starts Node, which says why. */
const NODE_FLAGS = [
  '--max-semi-space-size=4',
  '--heap-growing-percent=100',
  '--external-memory-accounted-in-global-limit',
  // Of how the program is loaded: nothing that its users could change.
  '--disable-warning=ExperimentalWarning',
]

/** As the package names them. */
const LEVEL_ADDONS: Readonly<Record<Processor, string>> = {
  x64: 'classic-level.node',
  arm64: 'classic-level.armv8.node',
}

/** Where the files go, and for which processor they are. */
interface ExecutableOrder {
  readonly processor: Processor
  readonly directory: string
}

/**
 * Makes `skein-VERSION-linux-PROCESSOR` in the directory. Returns its path.
 * Ends the process where there is no compiler for it, with what to install.
 */
export async function makeExecutable({ processor, directory }: ExecutableOrder): Promise<string> {
  const platform = `linux-${processor}`
  const target = join(directory, `skein-${packageVersion()}-${platform}`)
  const addon = netlinkAddon(processor)
  const keeper = join(ROOT, 'build/native', `skein-keeper-${PROCESSORS[processor].machine}`)
  const modules = modulesFor(processor)
  const work = mkdtempSync(join(ROOT, 'build/executable-'))
  try {
    const [code, program] = [join(work, 'main.mjs'), join(work, 'program.cjs')]
    await bundle({ main: code, program })
    const node = join(work, 'node')
    copyFileSync(join(modules, `node-${platform}/bin/node`), node)
    // Half of it is for debuggers.
    execFileSync(`${toolPrefix(processor)}strip`, [node])
    const level = `classic-level/prebuilds/${platform}/${LEVEL_ADDONS[processor]}`
    const koffi = `@koromix/koffi-${platform}/linux_${processor}/koffi.node`
    const settings = join(work, 'settings.json')
    writeFileSync(
      settings,
      JSON.stringify({
        main: code,
        mainFormat: 'module',
        executable: node,
        output: target,
        disableExperimentalSEAWarning: true,
        execArgv: NODE_FLAGS,
        assets: {
          'program.cjs': program,
          'package.json': join(ROOT, 'package.json'),
          [basename(addon)]: addon,
          [basename(keeper)]: keeper,
          'koffi.node': join(modules, koffi),
          'classic-level.node': join(ROOT, 'node_modules', level),
        },
      }),
    )
    execFileSync(process.execPath, ['--build-sea', settings], {
      stdio: ['ignore', 'ignore', 'inherit'],
    })
    const elf = readFileSync(target)
    removeLibatomic(elf)
    writeFileSync(target, elf)
    return target
  } finally {
    rmSync(work, { recursive: true })
  }
}

/** Makes `skein_VERSION_PROCESSOR.deb` of the executable `program`. Returns its path. */
export async function makeDebian(program: string, order: ExecutableOrder): Promise<string> {
  const version = packageVersion()
  const architecture = PROCESSORS[order.processor].debian
  const target = join(order.directory, `skein_${version}_${architecture}.deb`)
  await makeDebianPackage(program, { version, architecture, target })
  return target
}

/** Compilers and their like for other processors have their names before their own. */
function toolPrefix(processor: Processor): string {
  return processor === process.arch ? '' : `${PROCESSORS[processor].machine}-linux-gnu-`
}

function netlinkAddon(processor: Processor): string {
  const { machine } = PROCESSORS[processor]
  const addon = join(ROOT, 'build/native', `netlink-${machine}.node`)
  const script = join(ROOT, 'scripts/build-native.sh')
  execFileSync('sh', [script, machine], { stdio: ['ignore', 'ignore', 'inherit'] })
  if (existsSync(addon)) return addon
  const packages =
    processor === process.arch
      ? 'gcc libc6-dev'
      : `gcc-${machine.replace('_', '-')}-linux-gnu libc6-dev-${PROCESSORS[processor].debian}-cross`
  return refuse(
    `the netlink addon for ${processor} was not built; on Debian: apt install ${packages}`,
  )
}

const USAGE = `Usage: npm run executable [-- --arch x64|arm64] [--debian]

Makes build/skein-VERSION-linux-PROCESSOR: Skein in one file.

  --arch      the processor that it is for (default: this machine's)
  --debian    also a Debian package of it, build/skein_VERSION_PROCESSOR.deb
  -h, --help  this text
`

async function main(): Promise<void> {
  const { arch, debian } = parseCommandLine(USAGE, {
    options: {
      arch: { type: 'string', default: process.arch },
      debian: { type: 'boolean', default: false },
      help: HELP,
    },
  }).values
  if (!isProcessor(arch)) return endWithUsage(USAGE, `--arch ${arch}: must be x64 or arm64`)
  const order = { processor: arch, directory: join(ROOT, 'build') }
  mkdirSync(order.directory, { recursive: true })
  const program = await makeExecutable(order)
  process.stdout.write(`${program}\n`)
  if (debian) process.stdout.write(`${await makeDebian(program, order)}\n`)
}

if (import.meta.main) await main()
