/** `skein image prefetch` */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, QUIET_FLAG } from '../../parser/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import { Screen } from '../../progress-screen.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import type { PrefetchJson, PrefetchStatusJson } from '../../../api/images/prefetch.ts'

/** Interval between polls of the daemon. */
const POLL_INTERVAL_MS = 500

export const prefetch: Command = {
  usage: '[OPTIONS] IMAGE',
  short: 'Download an image to nodes before a service needs it',
  minimum: 1,
  maximum: 1,
  flags: [
    {
      name: 'constraint',
      kind: 'list',
      help: 'Only include nodes that match a placement constraint',
    },
    {
      name: 'cancel',
      kind: 'boolean',
      help: 'Cancel the prefetch and keep the image only while services need it',
    },
    {
      name: 'detach',
      short: 'd',
      kind: 'boolean',
      help: 'Do not wait for the downloads to finish',
    },
    { ...QUIET_FLAG, help: 'Suppress progress output' },
  ],
  async run(context, args) {
    const [reference = ''] = args.positionals
    const api = new SwarmApi(context.client)
    if (args.flag('cancel')) {
      if (args.list('constraint').length > 0) {
        throw new CommandError(
          '--cancel applies to all nodes and cannot be combined with --constraint',
        )
      }
      await api.cancelPrefetch(reference)
      context.console.write(`${reference}\n`)
      return 0
    }
    const request = await api.prefetchImage(reference, args.list('constraint'))
    if (args.flag('detach')) {
      context.console.write(`${request.Image}\n`)
      return 0
    }
    return await waitForNodes(context, args, request)
  },
}

/**
 * Resolves to 0 once every live node has the image, and to 1 if a node is out of space or the user
 * presses Ctrl-C.
 */
async function waitForNodes(
  context: CommandContext,
  args: Arguments,
  { Image: image, Nodes: ids }: PrefetchJson,
): Promise<number> {
  const { client, console } = context
  const api = new SwarmApi(client)
  const signal = context.interruption()
  const screen = new Screen(console, args.flag('quiet'))
  try {
    for (;;) {
      const nodes = (await api.prefetchStatus(image)).filter((node) => ids.includes(node.NodeID))
      const present = nodes.filter(({ State: state }) => state === 'present')
      const count = `${present.length} out of ${nodes.length}`
      const summary = `overall progress: ${count} nodes have the image`
      screen.show([summary, ...nodes.map(nodeText)])
      const liveNodes = nodes.filter(isUp)
      if (liveNodes.every(({ State: state }) => state !== 'wanted')) {
        screen.finish()
        return liveNodes.every(({ State: state }) => state === 'present') ? 0 : 1
      }
      await sleep(POLL_INTERVAL_MS, undefined, { signal })
    }
  } catch (error) {
    if (!signal.aborted) throw error
    screen.finish()
    const advice = `Use \`skein image prefetch --cancel ${image}\` to cancel it.`
    console.writeError(`Operation continuing in background.\n${advice}\n`)
    return 1
  }
}

function nodeText({ Hostname, State: state, Message, ...node }: PrefetchStatusJson): string {
  if (state === 'present') return `${Hostname}: done`
  if (!isUp(node)) return `${Hostname}: node is down, will fetch when it is back`
  if (state === 'full') return `${Hostname}: ${Message}`
  return Message === '' ? `${Hostname}: fetching` : `${Hostname}: retrying: ${Message}`
}

function isUp({ NodeState }: Pick<PrefetchStatusJson, 'NodeState'>): boolean {
  return NodeState === 'ready'
}
