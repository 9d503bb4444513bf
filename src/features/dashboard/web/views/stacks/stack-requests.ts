/** Sends a draft to the daemon, for a dry run or for a deployment. */
import type { StackPlanJson } from '../../../../../api/stacks/plan-json.ts'
import type { DeployLineJson, StackRequestJson } from '../../../../../api/stacks/stack-json.ts'
import { RequestError, routePath, type Api } from '../../api/api.ts'
import { LineSplitter } from '../../api/line-splitter.ts'
import { requestOf, type Draft } from './draft.ts'

const CONNECTION_LOST =
  'The connection was lost. A deployment that has started continues on the node, unless its ' +
  'daemon has stopped. Run another dry run to see whether anything is left to do.'

function lost(cause?: unknown): never {
  throw new Error(CONNECTION_LOST, { cause })
}

function pathFor({ name }: Draft, step: 'plan' | 'deploy', body: StackRequestJson): string {
  const parameters = { name: name.trim() }
  return `/api${routePath(`POST /skein/stacks/{name}/${step}`, { parameters, body })}`
}

export async function planStack(api: Pick<Api, 'request'>, draft: Draft): Promise<StackPlanJson> {
  const { body, notices } = requestOf(draft)
  const response = await api.request('POST', pathFor(draft, 'plan', body), { body })
  const plan = (await response.json()) as StackPlanJson
  return { ...plan, Notices: [...notices, ...plan.Notices] }
}

/** Resolves only if the daemon confirms that the deployment is complete. */
export async function deployStack(
  api: Pick<Api, 'request'>,
  draft: Draft,
  onLine: (line: DeployLineJson) => void,
): Promise<void> {
  const { body } = requestOf(draft)
  const response = await api
    .request('POST', pathFor(draft, 'deploy', body), { body })
    .catch((error: unknown) => {
      if (error instanceof RequestError && error.status === 0) lost(error)
      throw error
    })
  const reader = response.body?.getReader() ?? lost()
  const splitter = new LineSplitter()
  for (;;) {
    const { value: chunk = lost() } = await reader.read().catch(lost)
    for (const text of splitter.push(chunk)) {
      const line = JSON.parse(text) as DeployLineJson | { readonly error: string }
      if ('error' in line)
        throw new Error(`${line.error}\nThe steps before this error stay in place.`)
      if ('done' in line) return
      onLine(line)
    }
  }
}
