/** `skein support-bundle` */
import { access, constants, lstat } from 'node:fs/promises'
import { dirname } from 'node:path'
import { Readable } from 'node:stream'
import type { InfoJson } from '../../../api/system/info-json.ts'
import { errorText } from '../../../base/errors.ts'
import { NS_PER_MS } from '../../../base/numbers.ts'
import { saveArchive } from '../../../cli/client/save-archive.ts'
import { TIMESTAMP_EXAMPLES, toUnixSeconds } from '../../../cli/flags/timestamp.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, invalidFlag } from '../../../cli/parser/command.ts'
import type { Command, CommandContext } from '../../../cli/parser/command.ts'
import { packageVersion } from '../../../host/program-files.ts'
import { ApiParts } from './api-parts.ts'
import { Bundle } from './bundle.ts'
import { collectMachineParts } from './machine-parts.ts'

/** Long enough to cover a weekend. */
const SINCE_DEFAULT = '72h'
const TIMEOUT_DEFAULT_MS = 30_000
const TIMEOUT_MAX_MS = 3_600_000

export const supportBundle: Command = {
  usage: '[OPTIONS]',
  short:
    "Write the swarm's state, its history and the daemon's log to a file for diagnosis.\n" +
    'The file has no secrets, variable values, command arguments or container logs.',
  examples: [
    { help: 'Write a bundle to the current directory', line: 'skein support-bundle' },
    {
      help: "Collect another node's log and view of the swarm",
      line: 'skein --host ssh://root@node2 support-bundle -o node2.tar.gz',
    },
  ],
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'output',
      short: 'o',
      kind: 'string',
      value: 'file',
      help: 'File to write, or "-" for STDOUT (default "skein-support-TIME.tar.gz")',
    },
    { name: 'force', short: 'f', kind: 'boolean', help: 'Replace an existing file' },
    {
      name: 'since',
      kind: 'string',
      help: `History since timestamp ${TIMESTAMP_EXAMPLES} (default "${SINCE_DEFAULT}")`,
    },
    {
      name: 'log-file',
      kind: 'string',
      value: 'file',
      help: "Read the daemon's log from a file on this machine, instead of the journal",
    },
    {
      name: 'timeout',
      kind: 'duration',
      help: `How long to wait for each part (default ${TIMEOUT_DEFAULT_MS / 1000}s)`,
    },
  ],
  async run(context, args) {
    const { client, console } = context
    const wallMs = context.now()
    const name = `skein-support-${new Date(wallMs).toISOString().replaceAll(/[-:]|\.\d+/g, '')}`
    const output = args.text('output') ?? `${name}.tar.gz`
    const since = toUnixSeconds('since', args.text('since') ?? SINCE_DEFAULT, wallMs)
    const timeoutMs = parseTimeoutMs(args)
    await checkOutput(context, args, output)

    if (console.isTerminal) console.writeError(`Collecting from ${client.host}...\n`)
    const bundle = new Bundle()
    const info = await new ApiParts(client, bundle, { since, timeoutMs }).collect()
    await collectMachineParts(context, bundle, { logFile: args.text('log-file'), timeoutMs })
    const missing = bundle.missingText()
    if (bundle.isEmpty) throw new CommandError(`nothing could be collected:\n${missing.trimEnd()}`)

    const archive = bundle.archive(name, readmeHeader(context, info, wallMs, since), wallMs)
    // Another command may have written the file in the meantime.
    await checkOutput(context, args, output)
    await saveArchive(console, output === '-' ? undefined : output, Readable.from([archive]))
    if (missing !== '')
      console.writeError(`WARNING: these parts could not be collected:\n${missing}`)
    if (output === '-') return 0
    console.write(`Saved to ${output}\n`)
    console.writeError(
      'It has names, addresses and error messages. See README.txt in it before you share it.\n',
    )
    return 0
  },
}

function parseTimeoutMs(args: Arguments): number {
  const timeoutNs = args.number('timeout', 'duration') ?? TIMEOUT_DEFAULT_MS * NS_PER_MS
  const timeoutMs = Math.ceil(timeoutNs / NS_PER_MS)
  if (timeoutMs > 0 && timeoutMs <= TIMEOUT_MAX_MS) return timeoutMs
  throw invalidFlag('timeout', args.text('timeout') ?? '', 'must be more than 0 and at most 1h')
}

/** @throws CommandError if the bundle cannot be written to `path`, or would replace a file */
async function checkOutput(
  { console }: CommandContext,
  args: Arguments,
  path: string,
): Promise<void> {
  if (path === '-') {
    if (!console.isTerminal) return
    throw new CommandError(
      'refusing to write an archive to a terminal: redirect it, or name a file',
    )
  }
  const existing = await lstat(path).catch(() => undefined)
  if (path === '' || path.endsWith('/') || existing?.isDirectory() === true) {
    throw invalidFlag('output', path, 'must name a file, not a directory')
  }
  if (existing !== undefined) {
    if (args.flag('force')) return
    throw new CommandError(
      `${path} already exists: choose another name, or use --force to replace it`,
    )
  }
  await access(dirname(path), constants.W_OK).catch((error: unknown) => {
    throw new CommandError(
      `cannot write ${path}: ${errorText(error)}; choose another with --output`,
    )
  })
}

function readmeHeader(
  { client }: CommandContext,
  info: InfoJson | undefined,
  wallMs: number,
  since: string,
): readonly string[] {
  const { platform, arch, version } = process
  const role = info?.Swarm.ControlAvailable === true ? 'manager' : 'not an active manager'
  const node =
    info && `${info.Name}, Skein ${info.SkeinVersion}, swarm ${info.Swarm.LocalNodeState}, ${role}`
  return [
    'Skein support bundle',
    '',
    `Created:  ${new Date(wallMs).toISOString()}`,
    `History:  since ${new Date(Number(since) * 1000).toISOString()}`,
    `Client:   Skein ${packageVersion()} on ${platform}/${arch}, Node ${version}`,
    `Daemon:   ${client.host}`,
    `Node:     ${node ?? 'unknown'}`,
  ]
}
