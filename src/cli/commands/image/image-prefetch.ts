/** `skein image prefetch` */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, QUIET_FLAG } from '../../parser/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import { Screen } from '../../progress.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import type { PrefetchStatusJson, PrefetchJson } from '../../client/swarm-api.ts'

/** How often the daemon is asked, in milliseconds. */
const POLL_MS = 500

/** `image prefetch` */
export const prefetch: Command = {
  usage: '[OPTIONS] IMAGE',
  short: 'Bring an image to nodes before a service needs it',
  minimum: 1,
  maximum: 1,
  flags: [
    { name: 'constraint', kind: 'list', help: 'Only to nodes that meet it, as for services' },
    { name: 'cancel', kind: 'boolean', help: 'Keep it only as long as services need it' },
    { name: 'detach', short: 'd', kind: 'boolean', help: 'Do not wait until the nodes have it' },
    { ...QUIET_FLAG, help: 'Suppress progress output' },
  ],
  async run(context, given) {
    const [reference = ''] = given.positionals
    const api = new SwarmApi(context.client)
    if (given.flag('cancel')) {
      if (given.list('constraint').length > 0) {
        throw new CommandError('--cancel ends it on all nodes: leave --constraint out')
      }
      await api.cancelPrefetch(reference)
      context.console.write(`${reference}\n`)
      return 0
    }
    const asked = await api.prefetchImage(reference, given.list('constraint'))
    if (given.flag('detach')) {
      context.console.write(`${asked.Image}\n`)
      return 0
    }
    return await waitForNodes(context, given, asked)
  },
}

/** Resolves to 0 when all nodes that are up have it, not when the user stopped the watching. */
async function waitForNodes(
  context: CommandContext,
  given: Arguments,
  { Image: image, Nodes: ids }: PrefetchJson,
): Promise<number> {
  const { client, console } = context
  const api = new SwarmApi(client)
  const signal = context.interruption()
  const screen = new Screen(console, given.flag('quiet'))
  try {
    for (;;) {
      const nodes = (await api.prefetched(image)).filter((node) => ids.includes(node.NodeID))
      const there = nodes.filter(({ State: state }) => state === 'present')
      const head = `overall progress: ${there.length} out of ${nodes.length} nodes have it`
      screen.show([head, ...nodes.map(nodeText)])
      const up = nodes.filter(isUp)
      if (up.every(({ State: state }) => state !== 'wanted')) {
        screen.finish()
        return up.every(({ State: state }) => state === 'present') ? 0 : 1
      }
      await sleep(POLL_MS, undefined, { signal })
    }
  } catch (error) {
    if (!signal.aborted) throw error
    screen.finish()
    const advice = `Use \`skein image prefetch --cancel ${image}\` to end it.`
    console.writeError(`Operation continuing in background.\n${advice}\n`)
    return 1
  }
}

function nodeText({ Hostname, State: state, Message, ...node }: PrefetchStatusJson): string {
  if (state === 'present') return `${Hostname}: has it`
  if (!isUp(node)) return `${Hostname}: is down, gets it when it is back`
  if (state === 'full') return `${Hostname}: ${Message}`
  return Message === '' ? `${Hostname}: fetching` : `${Hostname}: tries again: ${Message}`
}

function isUp({ NodeState }: Pick<PrefetchStatusJson, 'NodeState'>): boolean {
  return NodeState === 'ready'
}
