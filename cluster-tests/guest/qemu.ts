/**
 * Runs `qemu` guests: a stock Debian kernel in QEMU with two processors, IPVS and nftables. QEMU
 * and the kernel are unpacked into a cache folder; nothing is installed. KVM is used if a trial
 * guest boots with it, and that result is cached with the packages. Otherwise QEMU emulates the
 * processor: a boot takes 10 s and programs run three to ten times slower.
 */
import { execFileSync } from 'node:child_process'
import {
  accessSync,
  constants,
  copyFileSync,
  existsSync,
  readFileSync,
  renameSync,
  writeFileSync,
} from 'node:fs'
import { basename, join } from 'node:path'
import { ControlFolder, GuestError, MEMORY_MIB, TIMEOUT_MS } from './guest-run.ts'
import type { GuestResult, GuestRun } from './guest-run.ts'
import { runMachine } from './machine.ts'
import { BUSYBOX, packRamDisk, type RamDisk } from './ram-disk.ts'

const PROJECT = join(import.meta.dirname, '../..')
const CACHE = join(PROJECT, 'node_modules/.cache/skein-guest')
const ROOT = join(CACHE, 'root')
const FETCH_TIMEOUT_MS = 240_000
const SYSTEM_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'

export const QEMU_ENVIRONMENT = {
  PATH: SYSTEM_PATH,
  LD_LIBRARY_PATH: `${ROOT}/usr/lib/x86_64-linux-gnu:${ROOT}/lib/x86_64-linux-gnu`,
}

/** Reaches the host's files. */
const SHARED_ROOT: RamDisk = {
  script: join(import.meta.dirname, 'qemu-init.sh'),
  modules: ['virtio_pci', 'virtio_console', '9pnet_virtio', '9p', 'overlay'],
}

/** QEMU's accelerator and CPU model. */
interface Processor {
  readonly accelerator: string
  readonly model: string
}

const KVM: Processor = { accelerator: 'kvm', model: 'host' }
/**
 * Protection keys are disabled because V8 changes them so often that they dominate emulation time.
 * A single host thread emulates both processors. With two threads, Node occasionally crashes when
 * one processor executes code that the other is writing.
 */
const EMULATED: Processor = { accelerator: 'tcg,thread=single', model: 'max,pku=off' }
const KVM_TRIAL_TIMEOUT_MS = 30_000

/**
 * Returns the reason why QEMU guests are unavailable, or undefined if they work. Fetches the
 * packages if necessary.
 */
export function qemuUnavailableReason(): string | undefined {
  if (process.arch !== 'x64') return `the qemu tier has no kernel for ${process.arch}`
  if (!existsSync(BUSYBOX)) return `${BUSYBOX} is missing: install the package busybox-static`
  try {
    execFileSync('sh', [join(import.meta.dirname, 'qemu-fetch.sh'), CACHE], {
      env: { PATH: SYSTEM_PATH, HOME: CACHE },
      stdio: ['ignore', 'ignore', 'pipe'],
      timeout: FETCH_TIMEOUT_MS,
    })
    return undefined
  } catch (error) {
    return `QEMU and a kernel could not be fetched: ${error instanceof Error ? error.message : ''}`
  }
}

/**
 * Runs a command in a new QEMU guest.
 * @throws GuestError
 */
export async function runInQemu(run: GuestRun): Promise<GuestResult> {
  return runWith(await selectProcessor(), run)
}

async function selectProcessor(): Promise<Processor> {
  const { SKEIN_GUEST_ACCEL: accelerator, SKEIN_GUEST_CPU: model } = process.env
  const cachePath = join(CACHE, 'processor')
  const isOverridden = accelerator !== undefined || model !== undefined
  if (!isOverridden && !existsSync(cachePath))
    writeFileSync(cachePath, (await hasKvm()) ? 'kvm' : 'emulated')
  const preferred = !isOverridden && readFileSync(cachePath, 'utf8') === 'kvm' ? KVM : EMULATED
  return { accelerator: accelerator ?? preferred.accelerator, model: model ?? preferred.model }
}

/**
 * Whether a guest boots with KVM. On some machines the device exists but guests die immediately.
 */
async function hasKvm(): Promise<boolean> {
  try {
    accessSync('/dev/kvm', constants.R_OK | constants.W_OK)
    const trial = { tier: 'qemu', command: ['true'], timeoutMs: KVM_TRIAL_TIMEOUT_MS } as const
    return (await runWith(KVM, trial)).status === 0
  } catch {
    // The device is missing or the guest failed, so fall back to emulation.
    return false
  }
}

/**
 * Returns a QEMU command for a long-lived guest, to which the caller adds its devices. The 9p share
 * `modules` has the kernel's modules. Fetches the packages if necessary.
 * @throws if QEMU is unavailable
 */
export async function qemuCommand(ramDisk: RamDisk, parameters: string): Promise<string[]> {
  const program = await qemuProgram()
  const release = kernelRelease()
  return [
    ...program,
    ...kernelArguments(release, ramDisk, parameters),
    ...shareArguments('modules', moduleFolder(release), ',readonly=on'),
  ]
}

/**
 * Returns a QEMU command without a kernel or devices. Fetches the packages if necessary.
 * @throws if QEMU is unavailable
 */
export async function qemuProgram(): Promise<string[]> {
  const reason = qemuUnavailableReason()
  if (reason !== undefined) throw new Error(reason)
  return programArguments(await selectProcessor())
}

function kernelRelease(): string {
  return readFileSync(join(CACHE, 'complete'), 'utf8').trim()
}

async function runWith(processor: Processor, run: GuestRun): Promise<GuestResult> {
  const release = kernelRelease()
  using control = new ControlFolder(run, ['session.sh'])
  control.write('module-folder', `${moduleFolder(release)}\n`)
  const { timeoutMs = TIMEOUT_MS } = run
  const { isTimedOut, output } = await runMachine({
    command: [
      ...programArguments(processor),
      ...machineArguments(run, control),
      ...kernelArguments(release, SHARED_ROOT),
    ],
    environment: QEMU_ENVIRONMENT,
    pipes: 0,
    timeoutMs,
  })
  const [stdout, stderr] = [control.read('stdout'), control.read('stderr')]
  const { status } = control
  if (status !== undefined) return { status, stdout, stderr }
  const problem = isTimedOut ? `did not end within ${timeoutMs} ms` : 'ended without a status'
  const console = control.read('console')
  throw new GuestError(`qemu guest: ${problem}\n${output}\n${console}\n${stdout}\n${stderr}`)
}

function programArguments(processor: Processor): string[] {
  const firmware = ['-L', `${ROOT}/usr/share/qemu`, '-L', `${ROOT}/usr/share/seabios`]
  return [
    ...[`${ROOT}/usr/bin/qemu-system-x86_64`, ...firmware],
    ...['-accel', processor.accelerator, '-cpu', processor.model],
    ...['-nodefaults', '-display', 'none', '-no-reboot', '-monitor', 'none'],
  ]
}

function machineArguments(run: GuestRun, control: ControlFolder): string[] {
  const shared = (run.writable ?? []).flatMap((path, index) =>
    shareArguments(`writable${index}`, path),
  )
  return [
    ...['-smp', '2', '-m', `${run.memoryMib ?? MEMORY_MIB}`],
    ...['-serial', `file:${control.file('console')}`, '-device', 'virtio-serial-pci'],
    ...outputPortArguments('stdout', control),
    ...outputPortArguments('stderr', control),
    ...shareArguments('host', '/', ',readonly=on,multidevs=remap'),
    ...shareArguments('control', control.path),
    ...shared,
  ]
}

function outputPortArguments(name: string, control: ControlFolder): string[] {
  const backend = `file,id=${name},path=${control.file(name)}`
  return ['-chardev', backend, '-device', `virtserialport,chardev=${name},name=${name}`]
}

export function shareArguments(tag: string, path: string, extraOptions = ''): string[] {
  const backend = `local,id=${tag},path=${path},security_model=none${extraOptions}`
  return ['-fsdev', backend, '-device', `virtio-9p-pci,fsdev=${tag},mount_tag=${tag}`]
}

function kernelArguments(release: string, ramDisk: RamDisk, ...extra: readonly string[]): string[] {
  const parameters = [
    'console=ttyS0 quiet panic=-1 mitigations=off tsc=reliable no_timer_check',
    // If systemd boots, skip its cache updates and the login prompt.
    'systemd.condition-needs-update=0 systemd.mask=serial-getty@ttyS0.service',
    ...extra,
  ].join(' ')
  const image = join(ROOT, 'boot', `vmlinuz-${release}`)
  if (!existsSync(image)) throw new GuestError(`qemu guest: ${image} is missing`)
  return ['-kernel', image, '-initrd', buildInitialRamDisk(release, ramDisk), '-append', parameters]
}

function moduleFolder(release: string): string {
  const preferred = join(ROOT, 'lib/modules', release)
  return existsSync(preferred) ? preferred : join(ROOT, 'usr/lib/modules', release)
}

/**
 * Builds a RAM disk with busybox, a few modules and the init script. It is cached per kernel and
 * script.
 */
function buildInitialRamDisk(release: string, ramDisk: RamDisk): string {
  const { script } = ramDisk
  const path = join(CACHE, `${basename(script, '.sh')}-${release}.gz`)
  const cachePath = join(CACHE, basename(script))
  if (
    existsSync(path) &&
    existsSync(cachePath) &&
    readFileSync(cachePath, 'utf8') === readFileSync(script, 'utf8')
  ) {
    return path
  }
  const base = moduleFolder(release).replace(/\/lib\/modules\/.*$/, '')
  // Write to a temporary name first, because another process may be reading the file.
  writeFileSync(`${path}.${process.pid}`, packRamDisk(ramDisk, { base, release }))
  renameSync(`${path}.${process.pid}`, path)
  copyFileSync(script, cachePath)
  return path
}
