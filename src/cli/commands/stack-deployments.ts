/** `skein stack attach`, `cancel`, `history` and `rollback` */
import type { DeploymentJson } from '../../api/stacks/deployment-json.ts'
import { printableLine } from '../../base/printable.ts'
import { nameList } from '../../base/wording.ts'
import { checkStackName } from '../../stack/objects.ts'
import { RecordedDeployment, fetchHistory, hasEnded } from '../../stack/recorded-deployment.ts'
import { waitText } from '../../stack/wait-text.ts'
import { agoText } from '../output/human.ts'
import { printRows } from '../output/table.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, FORMAT_FLAG, type Command } from '../parser/command.ts'
import type { CommandContext, Flag } from '../parser/command.ts'
import { DETACH_SERVICES_FLAG, TIMEOUT_FLAG, deploymentSettings } from '../progress-timeout.ts'
import { withReporting } from '../stack/deploy-stack.ts'
import { followDeployment } from '../stack/progress.ts'

const QUIET_FLAG: Flag = {
  name: 'quiet',
  short: 'q',
  kind: 'boolean',
  help: 'Suppress progress output',
}

/** Resolves to the stack's deployments, newest first. @throws CommandError if it has none */
async function deploymentsOf(
  { client, console }: CommandContext,
  args: Arguments,
): Promise<readonly [DeploymentJson, ...DeploymentJson[]]> {
  const stack = checkStackName(args.positionals[0] ?? '')
  const { Recorded: isRecorded, IsCurrent, Deployments: all } = await fetchHistory(client, stack)
  if (!IsCurrent)
    console.writeError(
      'Warning: this manager has lost contact with the leader, and may be behind.\n',
    )
  if (all[0] !== undefined) return [all[0], ...all.slice(1)]
  throw new CommandError(
    isRecorded
      ? `No deployment of stack ${stack} is on record. Those of the docker CLI are not recorded.`
      : 'This swarm records deployments once all of its nodes run Skein 0.5.0 or later. To see ' +
          'which do not: skein node ls',
  )
}

export const history: Command = {
  usage: '[OPTIONS] STACK',
  short: 'List the last deployments of a stack',
  minimum: 1,
  maximum: 1,
  flags: [FORMAT_FLAG],
  async run(context, args) {
    const rows = (await deploymentsOf(context, args)).map((each) => ({
      Number: String(each.Number),
      CreatedAt: each.CreatedAt,
      CreatedSince: agoText(each.CreatedAt, context.now()),
      User: each.User,
      Command: each.Command,
      State: each.State,
      Message: messageOf(each),
    }))
    const columns = [
      ['NUMBER', 'Number'],
      ['CREATED', 'CreatedSince'],
      ['USER', 'User'],
      ['COMMAND', 'Command'],
      ['STATE', 'State'],
      ['MESSAGE', 'Message'],
    ] as const
    await printRows(context, rows, { args, identifier: 'Number', columns })
    return 0
  },
}

function messageOf(deployment: DeploymentJson): string {
  const { State, Wait, Result, CancelledBy, Undoes, Remaining, ServiceIDs, Behind } = deployment
  if (State === 'running') return waitText(Wait)
  if (Behind !== undefined) return `waiting for deployment ${Behind.Number}`
  if (State === 'failed') return Result?.Reasons[0] ?? ''
  if (State !== 'cancelled' && State !== 'superseded')
    return Undoes === undefined ? '' : `undid ${Undoes.join(', ')}`
  const untouched = ServiceIDs === undefined ? 'before any change' : 'after every change'
  const progress = Remaining.length > 0 ? `before ${nameList(Remaining)}` : untouched
  return CancelledBy ? `by ${CancelledBy}, ${progress}` : progress
}

export const attach: Command = {
  usage: '[OPTIONS] STACK',
  short: "Follow a stack's last deployment to its end",
  minimum: 1,
  maximum: 1,
  flags: [QUIET_FLAG],
  async run(command, args) {
    const context = withReporting(command)
    const [{ ID: id, Stack: stack }] = await deploymentsOf(context, args)
    const json = await context.client.request('GET /skein/deployments/{id}', { parameters: { id } })
    const subject = `Deployment ${json.Number} of ${stack}`
    context.print(`${subject}, submitted ${agoText(json.CreatedAt, context.now())}`)
    const deployment = new RecordedDeployment(context, json)
    // The services of a deployment that has ended may have changed since.
    if (hasEnded(json)) {
      await deployment.followToEnd()
      context.print(`${subject}: ${json.State}`)
      return 0
    }
    const settings = { Waits: 'all', TimeoutMs: 0 } as const
    return await followDeployment(context, deployment, {
      stack,
      settings,
      quiet: args.flag('quiet'),
    })
  },
}

export const cancel: Command = {
  usage: 'STACK [NUMBER]',
  short: 'Stop an unfinished deployment of a stack',
  examples: [
    { help: 'Stop the deployment that is running', line: 'skein stack cancel shop' },
    { help: 'Withdraw deployment 7, which is waiting', line: 'skein stack cancel shop 7' },
  ],
  minimum: 1,
  maximum: 2,
  flags: [],
  async run(command, args) {
    const context = withReporting(command)
    const [stack, number] = args.positionals
    const unfinished = (await deploymentsOf(context, args)).filter((each) => !hasEnded(each))
    const json = unfinished.findLast((each) => [undefined, String(each.Number)].includes(number))
    if (json === undefined) {
      const subject = `unfinished deployment${number === undefined ? '' : ` ${number}`}`
      throw new CommandError(`Stack ${stack} has no ${subject}. See: skein stack history ${stack}`)
    }
    const deployment = new RecordedDeployment({ ...context, print() {}, warn() {} }, json)
    await deployment.cancel()
    const { State: state, Result: result } = deployment.json
    const subject = `Deployment ${json.Number} of ${stack}`
    if (result === undefined)
      throw new CommandError(`${subject} is cancelled, but has yet to stop.`)
    context.print(`${subject}: ${state}`)
    for (const line of [...result.Reasons, ...result.Advice]) context.print(printableLine(line))
    const others = unfinished.filter((each) => each !== json).map((each) => each.Number)
    if (others.length > 0) context.warn(`These deployments continue: ${others.join(', ')}`)
    return 0
  },
}

export const rollback: Command = {
  usage: '[OPTIONS] STACK',
  short: 'Return a stack to its version before the last deployment',
  examples: [
    {
      help: 'Restore its services, configs and secrets, but not its data',
      line: 'skein stack rollback shop',
    },
  ],
  minimum: 1,
  maximum: 1,
  flags: [DETACH_SERVICES_FLAG, QUIET_FLAG, TIMEOUT_FLAG],
  async run(command, args) {
    const context = withReporting(command)
    const settings = deploymentSettings(args)
    const [{ Stack: stack }] = await deploymentsOf(context, args)
    const deployment = await RecordedDeployment.submit(context, { name: stack, request: settings })
    return await followDeployment(context, deployment, {
      stack,
      settings,
      quiet: args.flag('quiet'),
    })
  },
}
