/** `skein swarm upgrade`: rolls out a release, or enables the features of the installed one. */
import type { RolloutRequestJson } from '../api-types.ts'
import { printableLine } from '../../../base/printable.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { invalidFlag, usageError } from '../../../cli/parser/command.ts'
import type { Command, CommandContext } from '../../../cli/parser/command.ts'
import { printWarnings } from '../../../cli/commands/print-warnings.ts'
import { planRollout, startRollout } from './release-rollout.ts'
import { outcomeOf, printRollout } from './rollout-text.ts'
import { fetchRollout, watchRollout } from './watch-rollout.ts'
import { NS_PER_MS } from '../../../base/numbers.ts'

const EXIT_CHANGED = 10

const START_FLAGS = ['release', 'retry', 'skip', 'trial-timeout', 'monitor', 'detach', 'dry-run']

/** The flags that select what the command does, and the flags that each one allows. */
const MODES: Readonly<Record<string, readonly string[]>> = {
  release: [...START_FLAGS, 'format'],
  retry: [...START_FLAGS, 'format'],
  status: ['format'],
  watch: [],
  cancel: [],
  force: [],
}

export const upgrade: Command = {
  usage: '[OPTIONS]',
  short: 'Upgrade the nodes to a release, or enable its features',
  minimum: 0,
  maximum: 0,
  isLongLived: true,
  flags: [
    {
      name: 'release',
      kind: 'string',
      value: 'path',
      help: 'Signed executable, or directory of them, to install on one node at a time',
    },
    { name: 'detach', short: 'd', kind: 'boolean', help: 'Exit once the rollout has started' },
    {
      name: 'dry-run',
      kind: 'boolean',
      help: 'Only show the plan; exit with 10 if anything would change',
    },
    { name: 'status', kind: 'boolean', help: 'Show the state of the rollout' },
    { name: 'watch', kind: 'boolean', help: 'Follow the rollout until it ends' },
    { name: 'retry', kind: 'boolean', help: 'Resume a rollout that has stopped' },
    { name: 'cancel', kind: 'boolean', help: 'Do not upgrade any more nodes' },
    { name: 'skip', kind: 'list', value: 'node', help: 'Leave a node out of the rollout' },
    {
      name: 'trial-timeout',
      kind: 'duration',
      help: 'Time after which a node rolls back an unhealthy release (default 4m)',
    },
    {
      name: 'monitor',
      kind: 'duration',
      help: 'Time for which a new daemon must stay healthy (default 10s)',
    },
    {
      name: 'format',
      kind: 'string',
      help: "Format the output of --status or --dry-run: 'json' or a Go template",
    },
    {
      name: 'force',
      short: 'f',
      kind: 'boolean',
      help:
        'Enable the features even if some nodes are down or on an older release; ' +
        'those nodes are excluded until they are upgraded',
    },
  ],
  async run(context, args) {
    switch (modeOf(args)) {
      case 'release':
      case 'retry':
        return await rollOut(context, args)
      case 'status':
        return await showStatus(context, args)
      case 'watch':
        return await watchRollout(context)
      case 'cancel':
        return await cancel(context)
      default:
        return await enableFeatures(context, args)
    }
  },
}

/** @throws CommandError if a flag would have no effect */
function modeOf(args: Arguments): string | undefined {
  const given = upgrade.flags
    .filter(({ name, kind }) => (kind === 'boolean' ? args.flag(name) : args.has(name)))
    .map(({ name }) => name)
  const mode = Object.keys(MODES).find((name) => given.includes(name))
  if (given.includes('format') && mode !== 'status' && !given.includes('dry-run')) {
    throw usageError('--format and --json can only be used with --status or --dry-run')
  }
  const unused = given.find((name) => name !== mode && !MODES[mode ?? '']?.includes(name))
  if (unused === undefined) return mode
  if (mode === undefined) throw usageError(`--${unused} needs --release or --retry`)
  throw usageError(`--${unused} cannot be used with --${mode}`)
}

async function rollOut(context: CommandContext, args: Arguments): Promise<number> {
  const { client, console } = context
  const path = args.text('release')
  if (path === '') throw invalidFlag('release', path, 'it must name a file or a directory')
  const { readRelease } = await import('../../../setup/release-files.ts')
  const release = path === undefined ? undefined : await readRelease(path)
  const options = rolloutOptions(args)
  const plan = await planRollout(client, release, options)
  printWarnings(context, { Warnings: plan.Warnings.map((text) => `WARNING: ${text}`) })
  const { Version: version } = plan.Rollout
  if (args.flag('dry-run')) {
    await printRollout(console, args.text('format'), plan)
    return plan.Changes ? EXIT_CHANGED : 0
  }
  if (!plan.Changes && !plan.Exists) {
    await printRollout(console, undefined, plan)
    return outcomeOf({ ...plan.Rollout, State: 'succeeded', Settled: true }).exitCode
  }
  await startRollout(context, { plan, release, options })
  if (!args.flag('detach') || plan.Rollout.Settled) return await watchRollout(context)
  console.write(`Rolling out Skein ${version}. To follow it, run: skein swarm upgrade --watch\n`)
  return 0
}

function rolloutOptions(args: Arguments): Omit<RolloutRequestJson, 'Release'> {
  const milliseconds = (name: string): number | undefined => {
    const durationNs = args.number(name, 'duration')
    return durationNs === undefined ? undefined : Math.round(durationNs / NS_PER_MS)
  }
  return {
    Retry: args.flag('retry'),
    Skip: args.list('skip').flatMap((names) => names.split(',').map((name) => name.trim())),
    TrialTimeoutMs: milliseconds('trial-timeout'),
    MonitorMs: milliseconds('monitor'),
  }
}

async function showStatus({ client, console }: CommandContext, args: Arguments): Promise<number> {
  const rollout = await fetchRollout(client)
  await printRollout(console, args.text('format'), rollout)
  return rollout.State === 'stopped' ? 1 : 0
}

async function cancel({ client, console }: CommandContext): Promise<number> {
  await client.request('POST /skein/rollout/cancel')
  const rollout = await fetchRollout(client)
  console.write(`${outcomeOf(rollout).lines.join('\n')}\n`)
  return 0
}

async function enableFeatures(
  { client, console }: CommandContext,
  args: Arguments,
): Promise<number> {
  const query = args.flag('force') ? { force: '1' } : {}
  const response = await client.request('POST /skein/swarm/upgrade', { query })
  const { Release: release, Without: excluded } = response
  console.write(`The swarm now uses the features of Skein ${release}.\n`)
  if (excluded.length > 0) {
    console.write(
      `These nodes are excluded until they are upgraded: ${printableLine(excluded.join(', '))}\n`,
    )
  }
  return 0
}
