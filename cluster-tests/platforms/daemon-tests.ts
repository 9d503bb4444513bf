/** Runs the daemon tests on a kernel with cgroup v2, IPVS and nftables, in one guest per file. */
import { appendFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { dirname, join } from 'node:path'
import { ROOT } from '../../scripts/daemon-process.ts'
import { HELP, parseCommandLine } from '../../scripts/usage.ts'
import { SYSTEM_PATH } from '../../src/base/testing/system-path.ts'
import { GuestError } from '../guest/guest-run.ts'
import { runInUml } from '../guest/uml.ts'
import { SANDBOX } from '../harness/sandbox.ts'
import { Downloads } from '../runner/downloads.ts'
import { FILE_SETS, WITHOUT_LONG } from '../runner/file-sets.ts'
import { UML_PARAMETERS, prepare } from './debian/hardware.ts'
import { BUILD_FOLDER, buildPackage } from './debian/skein-package.ts'

const USAGE = `Usage: node cluster-tests/platforms/daemon-tests.ts [--resume] [FILE...]

Run cluster test files (default: the daemons suite) in User Mode Linux with cgroup v2, IPVS and
nftables. The first run compiles that kernel. Tests tagged as long are left out. Requires root.

  --resume    Skip the files that passed in the previous run
  -h, --help  Show this help
`

const PASSED = join(ROOT, 'build/passed-in-guest')
const COMPILE_CACHE = join(ROOT, 'node_modules/.cache/compiled-in-guest')
const ADAPT_GUEST = join(import.meta.dirname, 'adapt-guest.sh')
/** mount(8) keeps a loop device open for writing while it mounts it. */
const KERNEL_PARAMETERS = ['lsm=capability', 'bdev_allow_write_mounted=1']
const TIMEOUT_MS = 900_000
/** The tests' files are in the guest's memory too. */
const MEMORY_MIB = 4_096

async function passes(file: string, kernel: string): Promise<boolean> {
  const startedAt = performance.now()
  const ava = ['ava', '--config', 'cluster-tests/ava.config.js', '--timeout', '10m']
  const { status, stdout, stderr } = await runInUml(
    {
      tier: 'uml',
      command: [ADAPT_GUEST, ...SANDBOX, ...ava, ...WITHOUT_LONG, file],
      cwd: ROOT,
      timeoutMs: TIMEOUT_MS,
      memoryMib: MEMORY_MIB,
      writable: [COMPILE_CACHE],
      environment: {
        NODE_COMPILE_CACHE: COMPILE_CACHE,
        PATH: `${ROOT}/node_modules/.bin:${dirname(process.execPath)}:${SYSTEM_PATH}`,
        SKEIN_TEST_PATIENCE: '4',
        SKEIN_TEST_PROGRAM: join(BUILD_FOLDER, 'package/usr/bin/skein'),
      },
    },
    [kernel, ...UML_PARAMETERS, ...KERNEL_PARAMETERS],
  ).catch((error: unknown) => {
    if (!(error instanceof GuestError)) throw error
    return { status: 1, stdout: '', stderr: error.message }
  })
  const seconds = Math.round((performance.now() - startedAt) / 1_000)
  process.stdout.write(`\n-- ${file}, ${seconds} s\n${stdout}${stderr}`)
  return status === 0
}

const { values, positionals } = parseCommandLine(USAGE, {
  options: { resume: { type: 'boolean', default: false }, help: HELP },
  allowPositionals: true,
})
const [folder] = await Promise.all([prepare('kernel', 'built-uml'), buildPackage()])
mkdirSync(COMPILE_CACHE, { recursive: true })
if (!values.resume || !existsSync(PASSED)) writeFileSync(PASSED, '')
const passed = readFileSync(PASSED, 'utf8').split('\n')
const files = positionals.length > 0 ? positionals : FILE_SETS.daemons.files()
const failed: string[] = []
const queue = files.filter((name) => !passed.includes(name))
const downloads = new Downloads()
const worker = async (): Promise<void> => {
  for (let file = queue.shift(); file !== undefined; file = queue.shift()) {
    await downloads.fetchFor(file)
    if (await passes(file, join(folder, 'linux'))) appendFileSync(PASSED, `${file}\n`)
    else failed.push(file)
  }
}
// A guest has one processor.
await Promise.all(Array.from({ length: availableParallelism() }, worker))
process.stdout.write(failed.length === 0 ? '\nall passed\n' : `\nfailed: ${failed.join(', ')}\n`)
process.exitCode = Number(failed.length > 0)
