/** `GET /skein/stats`, a Skein extension: the resource usage of the whole swarm. */
import { delay, wallTimeText } from '../../base/clock.ts'
import { json, type Reply, type JsonReply } from '../../http/reply.ts'
import { flag, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../components.ts'
import { statsRows, type StatsFrame } from './current-stats.ts'
import { mapFigures, roundFigure } from '../../monitoring/usage/figures.ts'
import { historyRows, resolutionFor, type StatsHistory } from './past-stats.ts'
import { StatsScope } from './stats-scope.ts'

/** The first frame of a stream arrives sooner than the others. */
const FIRST_INTERVAL_MS = 1_000
const INTERVAL_MS = 2_000

export function statsRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/stats', 'read', (request) => current(components, request)),
    skeinRoute('GET /skein/stats/history', 'read', (request) => history(components, request)),
  ]
}

/** Sends one frame as a line of JSON or, with `stream`, one after another. */
function current(components: ApiComponents, request: ApiRequest): Reply {
  const { clock, usage } = components
  const { signal } = request
  const scope = new StatsScope(components, request)
  const read = () =>
    scope.query('running', ({ id }) => usage.read(id, { serviceIds: scope.serviceIds, signal }))
  const lines = async function* (): AsyncGenerator<string> {
    // A node's last reading is kept while it does not respond.
    const before = new Map((await read()).responses.map(({ node, value }) => [node.id, value]))
    for (let intervalMs = FIRST_INTERVAL_MS; ; intervalMs = INTERVAL_MS) {
      await delay(clock, intervalMs, signal)
      const { responses, warnings } = await read()
      const after = responses.filter(({ node }) => before.has(node.id))
      const pending = responses
        .filter(({ node }) => !before.has(node.id))
        .map(({ node }) => `node ${node.name} is not included: it has only just responded`)
      const Rows = statsRows(scope, { before, after }).map((row) => ({
        ...row,
        ...mapFigures((name) => roundFigure(name, row[name])),
      }))
      const frame: StatsFrame = {
        Time: wallTimeText(clock.wallMs()),
        Rows,
        Warnings: [...warnings, ...pending],
      }
      yield `${JSON.stringify(frame)}\n`
      if (!flag(request, 'stream')) return
      for (const { node, value } of responses) before.set(node.id, value)
    }
  }
  return { type: 'stream', status: 200, contentType: 'application/json', chunks: lines() }
}

async function history(
  components: ApiComponents,
  request: ApiRequest,
): Promise<JsonReply<StatsHistory>> {
  const scope = new StatsScope(components, request)
  const { by, serviceIds } = scope
  const query = { by, serviceIds, ...resolutionFor(request.query.get('minutes') ?? '60') }
  const { responses, warnings } = await scope.query('all', ({ id }) => {
    return components.usage.history(id, query, request.signal)
  })
  const incomplete = responses
    .filter(({ value }) => !value.isComplete)
    .map(({ node }) => `node ${node.name} runs more containers than its history can hold`)
  return json({
    Time: wallTimeText(components.clock.wallMs()),
    StepSeconds: query.stepMinutes * 60,
    Rows: historyRows(scope, responses),
    Warnings: [...warnings, ...incomplete],
  })
}
