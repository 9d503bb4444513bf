/**
 * Builds the single executable, a Node binary with Skein embedded in it
 * (https://nodejs.org/api/single-executable-applications.html). Its entry point is
 * `src/executable.ts`.
 */
import { execFileSync } from 'node:child_process'
import { copyFileSync, existsSync, mkdirSync, mkdtempDisposableSync, mkdtempSync } from 'node:fs'
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { errorText } from '../src/base/errors.ts'
import { CODE_ASSET, INDEX_ASSET } from '../src/executable-chunks.ts'
import { ARCHIVE_PATH } from '../src/features/dashboard/server/assets.ts'
import { CARRIES_FIELD } from '../src/host/carried/manifest.ts'
import { packageVersion } from '../src/host/program-files.ts'
import { bundle, type SourceEdit } from './bundle.ts'
import { carriedSet, type CarriedSet } from './carried-programs.ts'
import type { CacheJob } from './code-cache.ts'
import { crossBuildProblem, emulatorFor } from './cross-tools.ts'
import { downloadObstacle } from './debian-packages.ts'
import { makeDebianPackage } from './debian.ts'
import { pageProblems, separateProgramHeaders } from './elf-segments.ts'
import { PROCESSORS, isProcessor, modulesFor, type Processor } from './processors.ts'
import { DOCKER, buildRemotely } from './remote-build.ts'
import { HELP, exitWithUsage, parseCommandLine, exitWithError } from './usage.ts'
import { removeLibatomic } from './without-libatomic.ts'

const ROOT = join(import.meta.dirname, '..')

/** The flags that `./skein` passes to Node. That script explains them. */
const NODE_FLAGS = ['--max-semi-space-size=4', '--']

/** File names of the prebuilt addons in the classic-level package. */
const LEVEL_ADDONS: Readonly<Record<Processor, string>> = {
  x64: 'classic-level.node',
  arm64: 'classic-level.armv8.node',
}

/** The target architecture and the output directory. */
interface BuildTarget {
  readonly processor: Processor
  readonly directory: string
}

interface Variant {
  /** The programs to carry. Without them, the executable is plain. */
  readonly carried?: CarriedSet | undefined
  /** Builds for upgrade tests change the version and the sources. */
  readonly version?: string
  readonly edits?: readonly SourceEdit[]
}

/**
 * Builds `skein-VERSION-linux-ARCH` in the output directory and returns its path. If there is no
 * compiler or emulator for the architecture, prints which packages to install and exits.
 */
export async function buildExecutable(
  { processor, directory }: BuildTarget,
  { version = packageVersion(), edits, carried }: Variant = {},
): Promise<string> {
  const platform = `linux-${processor}`
  const target = join(directory, `skein-${version}-${platform}`)
  const addon = buildNetlinkAddon(processor)
  const keeper = join(ROOT, 'build/native', `skein-keeper-${PROCESSORS[processor].machine}`)
  const modules = modulesFor(processor)
  const scratch = mkdtempSync(join(ROOT, 'build/executable-'))
  try {
    const { main: code, chunks } = await bundle(scratch, edits)
    const node = join(scratch, 'node')
    copyFileSync(join(modules, `node-${platform}/bin/node`), node)
    // Strip the binary, because half of it is debug information.
    execFileSync(`${toolPrefix(processor)}strip`, [node])
    const level = `classic-level/prebuilds/${platform}/${LEVEL_ADDONS[processor]}`
    const koffi = `@koromix/koffi-${platform}/linux_${processor}/koffi.node`
    const assets = {
      ...carried?.assets,
      [CODE_ASSET]: join(scratch, CODE_ASSET),
      [INDEX_ASSET]: join(scratch, INDEX_ASSET),
      'package.json': writeManifest({ version, carried }, scratch),
      [basename(addon)]: addon,
      [basename(keeper)]: keeper,
      [basename(ARCHIVE_PATH)]: join(ROOT, ARCHIVE_PATH),
      'koffi.node': join(modules, koffi),
      'classic-level.node': join(ROOT, 'node_modules', level),
    }
    packChunks(processor, { chunks, assets }, scratch)
    const settings = join(scratch, 'settings.json')
    writeFileSync(
      settings,
      JSON.stringify({
        main: code,
        executable: node,
        output: target,
        disableExperimentalSEAWarning: true,
        execArgv: NODE_FLAGS,
        assets,
      }),
    )
    execFileSync(process.execPath, ['--build-sea', settings], {
      stdio: ['ignore', 'ignore', 'inherit'],
    })
    const elf = readFileSync(target)
    removeLibatomic(elf)
    writeFileSync(target, separateProgramHeaders(elf, PROCESSORS[processor].pageBytesMax))
    checkSegments(processor, [
      target,
      addon,
      keeper,
      assets['koffi.node'],
      assets['classic-level.node'],
    ])
    checkCodeCache(processor, target)
    return target
  } finally {
    rmSync(scratch, { recursive: true })
  }
}

/** Throws unless the files can be loaded with every page size that the architecture has. */
function checkSegments(processor: Processor, paths: readonly string[]): void {
  const { pageBytesMax } = PROCESSORS[processor]
  for (const path of paths) {
    const problems = pageProblems(readFileSync(path), pageBytesMax)
    if (problems.length === 0) continue
    throw new Error(`${path} cannot run with ${pageBytesMax}-byte pages: ${problems.join('; ')}`)
  }
}

/** Writes the executable's copy of the package manifest, and returns its path. */
function writeManifest({ version, carried }: Variant, directory: string): string {
  const path = join(directory, 'package.json')
  const text = readFileSync(join(ROOT, 'package.json'), 'utf8')
  const mark = carried === undefined ? {} : { [CARRIES_FIELD]: true }
  const manifest = { ...(JSON.parse(text) as object), version, ...mark }
  writeFileSync(path, JSON.stringify(manifest, null, 2))
  return path
}

/** Only the target's own Node binary can produce V8's code cache, so it may have to be emulated. */
function packChunks(processor: Processor, job: CacheJob, directory: string): void {
  const jobFile = join(directory, 'cache-job.json')
  writeFileSync(jobFile, JSON.stringify(job))
  const node = join(modulesFor(processor), `node-linux-${processor}/bin/node`)
  const script = join(ROOT, 'scripts/code-cache.ts')
  const [file, ...args] = [...emulatorFor(processor), node, ...NODE_FLAGS, script, jobFile]
  execFileSync(file, args, {
    // With a V8 flag from the builder's environment, the executable would reject the cache.
    env: { ...process.env, NODE_OPTIONS: '' },
    stdio: ['ignore', 'ignore', 'inherit'],
  })
}

/** Throws unless the executable starts and V8 accepts its code cache. */
function checkCodeCache(processor: Processor, executable: string): void {
  const hook = join(ROOT, 'scripts/require-code-cache.cjs')
  const [file, ...args] = [...emulatorFor(processor), executable, '--version']
  execFileSync(file, args, {
    env: { ...process.env, NODE_OPTIONS: `--require ${JSON.stringify(hook)}` },
    stdio: ['ignore', 'ignore', 'inherit'],
  })
}

/**
 * Builds `skein_VERSION_ARCH.deb` and returns the path. It holds the plain executable, because it
 * depends on the packages of the programs.
 */
export async function buildDebianPackage(buildTarget: BuildTarget): Promise<string> {
  using scratch = mkdtempDisposableSync(join(ROOT, 'build/plain-'))
  return await packageForDebian(
    await buildExecutable({ ...buildTarget, directory: scratch.path }),
    buildTarget,
  )
}

async function packageForDebian(program: string, buildTarget: BuildTarget): Promise<string> {
  const version = packageVersion()
  const architecture = PROCESSORS[buildTarget.processor].debian
  const target = join(buildTarget.directory, `skein_${version}_${architecture}.deb`)
  await makeDebianPackage(program, { version, architecture, target })
  return target
}

/** Returns the prefix of the cross-compilation tools, or '' for this machine's architecture. */
function toolPrefix(processor: Processor): string {
  return processor === process.arch ? '' : `${PROCESSORS[processor].machine}-linux-gnu-`
}

function buildNetlinkAddon(processor: Processor): string {
  const { machine } = PROCESSORS[processor]
  const addon = join(ROOT, 'build/native', `netlink-${machine}.node`)
  const script = join(ROOT, 'scripts/build-native.sh')
  execFileSync('sh', [script, machine], { stdio: ['ignore', 'ignore', 'inherit'] })
  if (existsSync(addon)) return addon
  return exitWithError('cannot build the netlink addon; on Debian, run: apt install gcc libc6-dev')
}

const USAGE = `Usage: npm run executable [-- --arch x64|arm64] [--plain] [--debian] [--on docker|USER@HOST]

Build Skein as a single executable for Linux, build/skein-VERSION-linux-ARCH. It carries the
programs that a node needs, which the build downloads from Debian with apt.

  --arch      Target architecture (default: that of the machine that builds)
  --plain     Carry no programs, so that a node needs those of its host
  --debian    Also build a Debian package, build/skein_VERSION_ARCH.deb
  --on        Build the last commit in a Docker container, or on a Linux machine over SSH
              (default: this machine if it runs Linux, otherwise docker)
  -h, --help  Show this help
`

/** Returns undefined, with a warning, on a machine that has no means to download them. */
function programsToCarry(processor: Processor): CarriedSet | undefined {
  const obstacle = downloadObstacle()
  if (obstacle !== undefined) {
    process.stderr.write(
      `skein: warning: building a plain executable, which carries no programs, because ${obstacle}; ` +
        'for one that installs a bare machine, correct that or add --on docker\n',
    )
    return undefined
  }
  try {
    return carriedSet(processor)
  } catch (error) {
    const [reason] = errorText(error)
      .replace(/apt-get .*/, 'apt-get')
      .split('\n')
    return exitWithError(
      `cannot get the programs to carry (${reason}); that needs a Debian mirror and a recent ` +
        'debian-archive-keyring. Otherwise add --on docker, or --plain to build without them',
    )
  }
}

async function buildLocally(
  target: BuildTarget,
  { isPlain, includesDebian }: { readonly isPlain: boolean; readonly includesDebian: boolean },
): Promise<string[]> {
  const problem = crossBuildProblem(target.processor)
  if (problem !== undefined) exitWithError(problem)
  const carried = isPlain ? undefined : programsToCarry(target.processor)
  const program = await buildExecutable(target, { carried })
  if (!includesDebian) return [program]
  const packaged =
    carried === undefined ? packageForDebian(program, target) : buildDebianPackage(target)
  return [program, await packaged]
}

async function main(): Promise<void> {
  const { values } = parseCommandLine(USAGE, {
    options: {
      arch: { type: 'string' },
      plain: { type: 'boolean', default: false },
      debian: { type: 'boolean', default: false },
      on: { type: 'string' },
      help: HELP,
    },
  })
  const { arch = process.arch, plain: isPlain, debian: includesDebian } = values
  if (!isProcessor(arch)) return exitWithUsage(USAGE, `--arch must be x64 or arm64, got "${arch}"`)
  const directory = join(ROOT, 'build')
  mkdirSync(directory, { recursive: true })
  const builder = values.on ?? (process.platform === 'linux' ? undefined : DOCKER)
  const processor = values.arch === undefined ? undefined : arch
  const paths =
    builder === undefined
      ? await buildLocally({ processor: arch, directory }, { isPlain, includesDebian })
      : await buildRemotely({ builder, processor, isPlain, includesDebian, directory }).catch(
          (error: unknown) => exitWithError(errorText(error)),
        )
  for (const path of paths) process.stdout.write(`${path}\n`)
}

if (import.meta.main) await main()
