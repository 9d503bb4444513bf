/** `skein explain A --to B:PORT` */
import { printableData } from '../../../base/printable.ts'
import { pluralise } from '../../../base/wording.ts'
import { printObject } from '../../../cli/commands/inspect.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import type { CommandContext } from '../../../cli/parser/command.ts'
import type { ClientCheckJson, ConnectivityJson, StepResult } from '../api-types.ts'

const EXIT_CODES: Record<StepResult, number> = { ok: 0, warning: 0, failed: 1, unchecked: 2 }
const LABELS: Record<StepResult, string> = {
  ok: 'ok',
  warning: 'warning',
  failed: 'FAILED',
  unchecked: 'not checked',
}

export async function explainTo(context: CommandContext, args: Arguments): Promise<number> {
  const query = { from: args.positionals[0] ?? '', to: args.text('to') ?? '' }
  const report = await context.client.request('POST /skein/connectivity', { query })
  if (!(await printObject(context, args, report)))
    context.console.write(reportText(printableData(report), args.flag('all')))
  return EXIT_CODES[report.Result]
}

/** Lists the steps of the client with the worst result, and only the verdicts of the others. */
function reportText({ To, Clients, SkippedNodes }: ConnectivityJson, showsAll: boolean): string {
  const lines = Clients.flatMap((client, index) => {
    if (index > 0 && !showsAll) return verdict(client, To)
    const steps = client.Steps.flatMap(({ Step, Result, Message, Advice }) => [
      `  ${LABELS[Result].padEnd(13)}${Step.padEnd(12)}${Message}`,
      ...(Advice === undefined ? [] : [`${' '.repeat(27)}${Advice}`]),
    ])
    return [verdict(client, To), ...steps]
  })
  if (SkippedNodes > 0) {
    const nodes = pluralise(SkippedNodes, 'more node')
    lines.push(`The tasks on ${nodes} were not checked. To check one, give its name.`)
  }
  return `${lines.join('\n')}\n`
}

function verdict({ Task, Node, Result, Steps }: ClientCheckJson, to: string): string {
  const client = `${Task} on ${Node}`
  const step = Steps.find((each) => each.Result === Result)?.Step
  if (Result === 'failed') return `${client} fails to reach ${to} at the ${step} step`
  if (Result === 'unchecked') return `${client} may or may not reach ${to}: the check is incomplete`
  return `${client} reaches ${to}${Result === 'warning' ? ', with warnings' : ''}`
}
