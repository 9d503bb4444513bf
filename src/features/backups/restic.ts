/**
 * Runs restic. Its settings are passed in the environment and in unlinked files in memory, so none
 * of them appears in an argument or on a disk, and they are removed from its error messages.
 */
import { spawn } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import { whenAborted } from '../../base/deadline.ts'
import { preconditionError } from '../../base/errors.ts'
import { truncate } from '../../base/wording.ts'
import type { RepositoryLocation, ResticSettings } from '../../formats/restic-settings.ts'
import { provideProgram } from '../../host/carried/provide.ts'
import { openUnlinkedFile } from '../../host/files/unlinked-file.ts'
import { findTool } from '../../host/find-tool.ts'
import { installAdviceFor, isOlder, readVersion } from '../../host/requirements/installed.ts'
import { PROGRAMS, type HostProgram } from '../../host/requirements/programs.ts'
import { runCommand, toolEnvironment } from '../../host/run-command.ts'
import type { Clock } from '../../base/clock.ts'
import { s3Connection, type NetworkSettings } from './restic-network.ts'

const MEMORY_DIRECTORY = '/dev/shm'
/** After SIGINT, restic has this long to remove its lock. */
const STOP_GRACE_MS = 3_000
/** Only this much of each end of the errors is kept, as restic may complain about every file. */
const ERRORS_END_LENGTH = 8_192
const MESSAGE_LENGTH_MAX = 400
/** Hiding a shorter value would garble the message, and thereby reveal the value. */
const HIDDEN_LENGTH_MIN = 5

export const LOCKED = /repository is already locked|invalid lock file/

export interface ResticContext {
  readonly clock: Clock
  readonly settings: ResticSettings
  readonly network: NetworkSettings
}

export interface ResticResult {
  readonly isOk: boolean
  readonly output: string
  readonly errors: string
}

export interface ResticOptions {
  readonly signal: AbortSignal
  /** The working directory. */
  readonly directory: string
  readonly cacheDirectory: string
  /** Stops restic after this many of its own retries. From 0.17 on, they last for 15 minutes. */
  readonly retriesMax?: number
  /** Stops restic once it has printed this text. */
  readonly until?: string
  readonly discardsOutput?: boolean
  /** The host name that restic sees, and writes into its locks. See {@link canRenameHost}. */
  readonly hostname?: string | undefined
  /** With `hostname`, restic sees no other process. It tests a lock's PID by sending SIGHUP. */
  readonly hidesProcesses?: boolean
}

/** @throws FAILED_PRECONDITION if restic is missing or too old */
export async function resticVersion(): Promise<string> {
  const version = (await readVersion(PROGRAMS.restic, await requireProgram(PROGRAMS.restic))) ?? '0'
  if (!isOlder(version, PROGRAMS.restic.minimum)) return version
  const message = `restic ${version} is too old; install ${PROGRAMS.restic.minimum} or later`
  throw preconditionError(message)
}

/** Whether this daemon has the privileges to run a program under another host name. */
export async function canRenameHost(): Promise<boolean> {
  if (findTool('unshare') === undefined) return false
  const prefix = namespacePrefix({ hostname: 'skein', hidesProcesses: true })
  return (await runCommand([...prefix, 'true'])).code === 0
}

function namespacePrefix(options: Pick<ResticOptions, 'hostname' | 'hidesProcesses'>): string[] {
  if (options.hostname === undefined) return []
  const flags = options.hidesProcesses === true ? ['--pid', '--fork', '--kill-child'] : []
  const script = 'printf %s "$0" >/proc/sys/kernel/hostname && exec "$@"'
  return ['unshare', '--uts', ...flags, '/bin/sh', '-c', script, options.hostname]
}

/** Resolves once restic has exited, whatever its exit code. @throws the reason of the signal */
export async function runRestic(
  { clock, settings, network }: ResticContext,
  args: readonly string[],
  { signal, directory, cacheDirectory, retriesMax = Infinity, until, ...more }: ResticOptions,
): Promise<ResticResult> {
  await using files = new AsyncDisposableStack()
  const store = async (content: string): Promise<string> => {
    const file = files.use(await openUnlinkedFile(MEMORY_DIRECTORY))
    await file.writeFile(content)
    return `/proc/${process.pid}/fd/${file.fd}`
  }
  // restic can exit before it has passed on the messages of ssh.
  const sshLog = settings.location.type === 'sftp' ? await store('') : ''
  const { options, variables } =
    settings.location.type === 's3'
      ? await s3Connection(network, settings, store)
      : { options: await sshOptions(settings.location, store, sshLog), variables: {} }
  // A restic that outlived the daemon would read a staging copy that the next daemon deletes.
  const guard = findTool('setpriv') === undefined ? [] : ['setpriv', '--pdeathsig', 'INT']
  const restic = await requireProgram(PROGRAMS.restic)
  const [file = '', ...rest] = [...guard, ...namespacePrefix(more), restic, ...options, ...args]
  const directories = { RESTIC_CACHE_DIR: cacheDirectory, TMPDIR: cacheDirectory }
  // restic reads `--time` as a local time.
  const zone = args.some((arg) => arg.startsWith('--time=')) && { TZ: 'UTC' }
  const env = { ...toolEnvironment(), ...zone, ...settings.variables, ...variables, ...directories }
  signal.throwIfAborted()
  const child = spawn(file, rest, { cwd: directory, env, stdio: ['ignore', 'pipe', 'pipe'] })
  const stop = (): void => {
    child.kill('SIGINT')
    const timer = clock.after(STOP_GRACE_MS, () => child.kill('SIGKILL'))
    child.once('close', () => timer.cancel())
  }
  files.use(whenAborted(signal, stop))
  let [output, errors] = ['', '']
  child.stdout.setEncoding('utf8').on('data', (chunk: string) => {
    if (more.discardsOutput !== true) output += chunk
    if (!child.killed && until !== undefined && output.includes(until)) stop()
  })
  child.stderr.setEncoding('utf8').on('data', (chunk: string) => {
    errors = withoutMiddle(errors + chunk)
    if (!child.killed && errors.split(', retrying after ').length > retriesMax) stop()
  })
  const exit = new Promise((resolve, reject) => child.once('close', resolve).once('error', reject))
  const code = await exit
  signal.throwIfAborted()
  if (child.signalCode !== null && !child.killed) errors = `it was killed by ${child.signalCode}`
  const sshErrors = sshLog === '' ? '' : await readFile(sshLog, 'utf8')
  return { isOk: code === 0, output, errors: `${sshErrors}${plainErrors(errors)}` }
}

/** Drops whole lines, because the rest of one could be part of a file name or of a setting. */
function withoutMiddle(errors: string): string {
  if (errors.length <= 2 * ERRORS_END_LENGTH) return errors
  const start = errors.slice(0, errors.lastIndexOf('\n', ERRORS_END_LENGTH) + 1)
  return start + errors.slice(-ERRORS_END_LENGTH).replace(/^.*\n/, '')
}

/**
 * Converts the objects that restic prints with `--json` to text. Errors about a single file lose
 * its name, because a container chose it and the result is replicated.
 */
export function plainErrors(errors: string): string {
  return errors
    .replaceAll(
      /^.*"during":"(?:scan|archival)".*$/gm,
      'cannot save a file of the temporary copy; check the disk',
    )
    .replaceAll(/(?<=can not obtain extended attribute) .*/g, '')
    .replaceAll(/^\{.*"message":"((?:[^"\\]|\\.)*)".*$/gm, (_line, message: string) => {
      return String(JSON.parse(`"${message}"`))
    })
}

/** Failures that restic or ssh word obscurely, with their causes. */
const KNOWN_FAILURES: readonly (readonly [RegExp, string])[] = [
  [
    LOCKED,
    'another restic has locked the repository; an abandoned lock is removed after 1 to 6 hours',
  ],
  [/wrong password or no key found/, 'RESTIC_PASSWORD does not open the repository'],
  [
    /Host key verification failed/,
    "the SFTP server's host key is not among the known hosts in the repository's settings",
  ],
  [/Load key .*(?:invalid format|libcrypto)/, 'the SSH private key is damaged'],
  [
    /Permission denied \(.*publickey/,
    'the SFTP server does not accept the user or the private key',
  ],
  [/Access Key Id you provided does not exist/i, 'the S3 server does not know AWS_ACCESS_KEY_ID'],
  [/Proxy Authentication Required/i, "the daemon's proxy does not accept its user or password"],
  [/signature we calculated does not match/, 'the S3 server rejects AWS_SECRET_ACCESS_KEY'],
  [
    /x509: certificate signed by unknown authority/,
    "the S3 server's certificate is not trusted; append its CA's certificate to the settings",
  ],
  [
    /x509: .*current time \S+ is before/,
    "this node's clock is behind, so the S3 server's certificate is not valid yet; set the clock",
  ],
  [
    /x509: .*current time \S+ is after/,
    "the S3 server's certificate has expired, or this node's clock is ahead",
  ],
  [
    /difference between the request time and/,
    "this node's clock is too far from the S3 server's; set the one that is wrong",
  ],
]

/** Explains a failure in one line that has none of the settings' values. */
export function failureText(
  errors: string,
  { variables, location }: Pick<ResticSettings, 'variables' | 'location'>,
): string {
  const known = KNOWN_FAILURES.find(([pattern]) => pattern.test(errors))
  if (known !== undefined) return known[1]
  const { RESTIC_REPOSITORY: repository = '' } = variables
  const path = /^(?:sftp:(?:\/\/[^/]*\/|[^:]*:)|s3:(?:https?:\/\/)?[^/]*\/|local:)?(.*[^/]|)/s
  const values: (readonly [string, string])[] = [
    ...Object.entries(variables),
    ['PATH', path.exec(repository)?.[1] ?? ''],
    ['HOST', location.type === 'sftp' ? location.host : ''],
    ['HOST', /^s3:(?:https?:\/\/)?([^/:]*)/.exec(repository)?.[1] ?? ''],
  ]
  const hidden = values
    .filter(([, value]) => value.length >= HIDDEN_LENGTH_MIN)
    .toSorted(([, a], [, b]) => b.length - a.length)
    .reduce((message, [name, value]) => message.replaceAll(value, `<${name}>`), errors)
  // Retries, stack traces and hints add nothing to the cause.
  const lines = hidden
    .split('\n')
    .filter((line) => !/^(?:\s|$|Is there a repo|<RESTIC_REPO|[\w./-]+\.[\w(]\S*$)/.test(line))
    .map((line) => line.replace(/^(?:Fatal|subprocess \S+): /, '').trim())
    .filter((line) => !/signal interrupt received|context canceled/.test(line))
    .map((line) => line.replace(/, retrying after \S+:/, ':'))
  const message = [...new Set(lines)].slice(-3).join('; ') || 'it gave no reason'
  return `restic failed: ${truncate(message, MESSAGE_LENGTH_MAX)}`
}

/** `store` puts text in a file, and returns the file's path. */
async function sshOptions(
  location: RepositoryLocation,
  store: (content: string) => Promise<string>,
  sshLog: string,
): Promise<string[]> {
  if (location.type !== 'sftp') return []
  const configuration = [
    `HostName ${location.host}`,
    `Port ${location.port}`,
    `User ${location.user}`,
    `IdentityFile ${await store(location.privateKey)}`,
    `UserKnownHostsFile ${await store(`${location.knownHosts}\n`)}`,
    'GlobalKnownHostsFile /dev/null',
    'StrictHostKeyChecking yes',
    'UpdateHostKeys no',
    'CheckHostIP no',
    'IdentitiesOnly yes',
    'BatchMode yes',
    'ConnectTimeout 30',
    'ServerAliveInterval 30',
    'ServerAliveCountMax 10',
  ]
  const file = await store(`${configuration.join('\n')}\n`)
  const command = `${await requireProgram(PROGRAMS.ssh)} -F ${file} -E ${sshLog} repository -s sftp`
  return ['-o', `sftp.command=${command}`]
}

async function requireProgram(program: HostProgram): Promise<string> {
  await provideProgram(program)
  const [name = ''] = program.files
  const path = findTool(name)
  if (path !== undefined) return path
  throw preconditionError(`${name} is not installed on this node; ${installAdviceFor(program)}`)
}
