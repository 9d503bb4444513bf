/**
 * Collects the daemon's log and doctor's findings from the daemon's machine: this one, or the one
 * behind the context's SSH login. Neither needs the daemon to be running.
 */
import { execFile } from 'node:child_process'
import { open } from 'node:fs/promises'
import { errorText } from '../../../base/errors.ts'
import { shellWord } from '../../../base/wording.ts'
import { SshLogin } from '../../../cli/client/ssh-login.ts'
import { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, type CommandContext } from '../../../cli/parser/command.ts'
import type { Bundle } from './bundle.ts'
import { parseLog } from './daemon-log.ts'
import { DOCTOR, LOG_ENTRY } from './report-fields.ts'

const LOG_LINES_MAX = 5000
const OUTPUT_BYTES_MAX = 16 * 1024 * 1024

/**
 * Selects the daemon's output, and systemd's messages about it. `--unit skein` would also select
 * the output of containers that use the journald log driver.
 */
const JOURNAL_MATCHES =
  'SYSLOG_IDENTIFIER=skein-launcher SYSLOG_IDENTIFIER=skein _TRANSPORT=stdout + UNIT=skein.service _PID=1'

const LOG_ADVICE = 'if the daemon logs to a file, pass that to --log-file'

export interface MachineOptions {
  /** A file on this machine, to read instead of the journal. */
  readonly logFile: string | undefined
  readonly timeoutMs: number
}

export async function collectMachineParts(
  given: CommandContext,
  bundle: Bundle,
  { logFile, timeoutMs }: MachineOptions,
): Promise<void> {
  const { host } = given.client
  // A context none of whose daemons answers has no login, but its first machine may still be up.
  const needsLogin = given.login === undefined && host.startsWith('ssh:')
  using ownLogin = needsLogin ? new SshLogin(host, { isLongLived: false }) : undefined
  const context = { ...given, login: given.login ?? ownLogin }
  const description = "The end of the daemon's log"
  await bundle.collect({ file: 'daemon-log.jsonl', description, allowed: LOG_ENTRY }, async () => {
    const text = await (logFile === undefined ? readJournal(context, timeoutMs) : readEnd(logFile))
    return parseLog(text).slice(-LOG_LINES_MAX)
  })
  await bundle.collect(
    { file: 'doctor.json', description: 'The host, as in "skein doctor"', allowed: DOCTOR },
    () =>
      context.login === undefined ? runDoctorHere(context) : runDoctorThere(context, timeoutMs),
  )
}

async function readJournal(context: CommandContext, timeoutMs: number): Promise<string> {
  const flags = ['--quiet', '--no-pager', '--all', '--output=short-iso', `--lines=${LOG_LINES_MAX}`]
  const argv = ['journalctl', ...flags, ...JOURNAL_MATCHES.split(' ')]
  const { stdout, failure } = await runOnMachine(context, argv, timeoutMs)
  if (failure !== undefined) throw new CommandError(`journalctl failed: ${failure}; ${LOG_ADVICE}`)
  if (/^\d{4}-/m.test(stdout)) return stdout
  throw new CommandError(
    'the journal has no entries of Skein that this user may read; ' +
      `use root or a member of the group systemd-journal, or ${LOG_ADVICE}`,
  )
}

async function readEnd(path: string): Promise<string> {
  try {
    await using file = await open(path)
    const start = Math.max(0, (await file.stat()).size - OUTPUT_BYTES_MAX)
    const { buffer, bytesRead } = await file.read(Buffer.alloc(OUTPUT_BYTES_MAX), {
      position: start === 0 ? null : start,
    })
    return buffer.toString('utf8', 0, bytesRead)
  } catch (error) {
    throw new CommandError(`--log-file: ${errorText(error)}`)
  }
}

async function runDoctorHere(context: CommandContext): Promise<unknown> {
  if (process.platform !== 'linux') throw new CommandError('this machine does not run Linux')
  const { doctor } = await import('../../../cli/commands/system/doctor.ts')
  let output = ''
  const console = { ...context.console, write: (text: string): void => void (output += text) }
  try {
    await doctor.run({ ...context, console }, new Arguments(new Map([['format', ['json']]]), []))
  } catch (error) {
    // A host on which a check breaks is one that needs a bundle.
    throw new CommandError(`skein doctor failed: ${errorText(error)}`)
  }
  return JSON.parse(output)
}

async function runDoctorThere(context: CommandContext, timeoutMs: number): Promise<unknown> {
  const { pathname } = new URL(context.login?.host ?? '')
  const hostFlags = pathname.length > 1 ? ['--host', decodeURIComponent(pathname)] : []
  const argv = ['skein', ...hostFlags, 'doctor', '--format', 'json']
  const { stdout, failure = 'it printed no findings' } = await runOnMachine(
    context,
    argv,
    timeoutMs,
  )
  // The exit code is 1 if a check fails, and the shell's profile may have printed other lines.
  const findings = /^\{"level":.*\}$/m.exec(stdout)?.[0]
  if (findings === undefined) throw new CommandError(`skein doctor failed: ${failure}`)
  return JSON.parse(findings)
}

function runOnMachine(
  { login, environment }: CommandContext,
  argv: readonly string[],
  timeoutMs: number,
): Promise<{ readonly stdout: string; readonly failure?: string }> {
  const [file = '', ...args] =
    login === undefined ? argv : ['ssh', ...login.arguments(argv.map(shellWord))]
  const options = { env: environment, timeout: timeoutMs, maxBuffer: OUTPUT_BYTES_MAX }
  return new Promise((resolve) => {
    const child = execFile(file, args, options, (error, stdout, stderr) => {
      if (error === null) return resolve({ stdout })
      if (error.code === 'ENOENT') return resolve({ stdout, failure: `${file} is not installed` })
      const lastLine = stderr.trim().split('\n').at(-1) || `exit code ${error.code}`
      resolve({
        stdout,
        failure: error.killed ? `no answer within ${timeoutMs / 1000} s` : lastLine,
      })
    })
    child.stdin?.end()
  })
}
