/**
 * Explains the exit of a program on the host's network that could not open its port. Only its log
 * shows that, so the holder of the port that it names is looked up.
 */
import { ignoreCode } from '../base/errors.ts'
import { PORT_CONFLICT, type PortHolderOf } from '../base/port-holder.ts'
import type { LogLine } from '../runtime/output/task-log.ts'
import type { ContainerSpec } from '../store/specs/spec.ts'

/** The text of EADDRINUSE in glibc and Go, and in musl, and its name in Node.js. */
const IN_USE = /address (?:already )?in use|EADDRINUSE/i
/** `0.0.0.0:53`, `[::]:53`, `:53`, `port 53` or `('0.0.0.0', 53)`, but not a time of day. */
const PORT_IN_LOG = /(?:(?:\.\d+|\]|[\s"':*]|localhost):|\bport[ =:]+|', )(\d{1,5})\b/gi
const PORTS_MAX = 4

interface FailedProgram {
  /** Its last lines. */
  readonly log: AsyncIterable<readonly LogLine[]>
  readonly spec: Pick<ContainerSpec, 'Command' | 'Args' | 'Env'>
  /** Those of its image, such as `53/udp`. */
  readonly exposedPorts: readonly string[]
}

export async function describePortConflict(
  { log, spec, exposedPorts }: FailedProgram,
  holderOf: PortHolderOf,
): Promise<string | undefined> {
  const unreadable = ignoreCode('FAILED_PRECONDITION', 'RESOURCE_EXHAUSTED')
  const text = (await readComplaints(log).catch(unreadable)) ?? ''
  if (text === '') return undefined
  const logged = [...text.matchAll(PORT_IN_LOG)].map(([, port]) => port)
  // Some programs, such as BusyBox, do not say which port they wanted.
  const variables = spec.Env?.filter((entry) => entry.startsWith('PORT=')) ?? []
  const settings = [...(spec.Command ?? []), ...(spec.Args ?? []), ...variables, ...exposedPorts]
  const numbers =
    logged.length > 0 ? logged : settings.join(' ').match(/(?<![\w.])\d{2,5}(?![\w.])/g)
  for (const port of [...new Set(numbers)].slice(0, PORTS_MAX).map(Number)) {
    for (const protocol of /udp/i.test(text) ? ['udp'] : ['tcp', 'udp']) {
      const holder = await holderOf({ protocol, port })
      if (holder === undefined) continue
      const advice = 'give the program another port, or do not run it on the host network'
      return `${PORT_CONFLICT}${port}/${protocol} is in use by ${holder}; ${advice}`
    }
  }
  return undefined
}

async function readComplaints(log: FailedProgram['log']): Promise<string> {
  const lines: string[] = []
  for await (const batch of log) lines.push(...batch.map(({ line }) => line))
  return lines.filter((line) => IN_USE.test(line)).join('\n')
}
