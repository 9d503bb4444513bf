/** `/skein/policy`, a Skein extension: reads, replaces and checks the swarm's policy. */
import { isSwarmError, invalidArgument, preconditionError } from '../../base/errors.ts'
import { PathError, formatPath } from '../../formats/value-path.ts'
import { parsePolicy } from './document/parse-policy.ts'
import { policyDocument } from './document/policy-document.ts'
import { isTarget } from '../../policy/network/restrictions.ts'
import { serviceWorkload } from '../../policy/workload.ts'
import { networkViolations } from '../../policy/network/violations.ts'
import { changedRules, type RuleChange } from '../../store/audit/policy-changes.ts'
import { requiredFormat } from '../../store/features.ts'
import { POLICY_ID, type Policy, type PolicySpec } from '../../store/tables/policy.ts'
import { putAction, type Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { requireManager, requireWriter } from '../../api/access/manager.ts'
import { json, type JsonReply } from '../../http/reply.ts'
import { jsonBody, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../../api/components.ts'
import { checkPolicy } from './policy-check.ts'
import type { PolicyChangeJson, PolicyCheckJson, PolicyJson } from './api-types.ts'

/** A part number that `Writer.change` does not use, because it counts from 0. */
const BARRIER_PART = -1

export function policyRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/policy', 'read', () => show(components)),
    skeinRoute('POST /skein/policy', 'change', async (request) =>
      replace(components, request, await postedPolicy(request)),
    ),
    skeinRoute('DELETE /skein/policy', 'change', (request) => replace(components, request)),
    skeinRoute('GET /skein/policy/check', 'read', (request) => checkCurrent(components, request)),
    skeinRoute('POST /skein/policy/check', 'change', (request) => checkPosted(components, request)),
  ]
}

function show(components: ApiComponents): JsonReply<PolicyJson> {
  const policy = requireManager(components).store.get('policies', POLICY_ID)
  return json({ Policy: policy ? policyDocument(policy.spec) : null })
}

async function checkCurrent(
  components: ApiComponents,
  { signal }: ApiRequest,
): Promise<JsonReply<PolicyCheckJson>> {
  const policy = requireManager(components).store.get('policies', POLICY_ID)
  if (policy !== undefined) return json(await checkPolicy(components, policy.spec, signal))
  const Warnings = ['the swarm has no policy; to check a file, run: skein policy check FILE']
  return json({ Violations: [], Warnings })
}

async function checkPosted(
  components: ApiComponents,
  request: ApiRequest,
): Promise<JsonReply<PolicyCheckJson>> {
  return json(await checkPolicy(components, await postedPolicy(request), request.signal))
}

async function postedPolicy(request: ApiRequest): Promise<PolicySpec> {
  const document = await jsonBody(request)
  try {
    return parsePolicy(document)
  } catch (error) {
    if (!(error instanceof PathError)) throw error
    const subject = formatPath(error.path) || 'request body'
    throw invalidArgument(`${subject}: ${error.message}`)
  }
}

/** Replaces the whole policy, or removes it. Of two concurrent requests, the later one wins. */
async function replace(
  components: ApiComponents,
  request: ApiRequest,
  spec?: PolicySpec,
): Promise<JsonReply<PolicyChangeJson>> {
  const options = spec === undefined ? {} : { minimumFormat: requiredFormat('policy') }
  const { store, propose, change } = requireWriter(components, request, options)
  // An empty transaction brings this replica up to date. Without it, a manager that is cut off
  // could answer that nothing needs to change, although the swarm has another policy by now.
  await propose([], BARRIER_PART)
  let changes: readonly RuleChange[] = []
  const derive = (): readonly Action[] => {
    const current = store.get('policies', POLICY_ID)
    changes = changedRules(current?.spec, spec)
    if (spec !== undefined) assertEnforceable(store, spec, changes)
    return changes.length === 0 ? [] : [writeAction(current, spec)]
  }
  await change(derive).catch(async (error: unknown) => {
    // Another request has created or removed the policy in the meantime.
    if (!isSwarmError(error, 'ALREADY_EXISTS', 'NOT_FOUND')) throw error
    await change(derive)
  })
  const Changes = changes.map(({ rule, change: text }) => ({ Rule: rule, Change: text }))
  const found = spec && (await checkPolicy(components, spec, request.signal))
  return json({ Changes, Violations: [], Warnings: [], ...found })
}

/** @throws FAILED_PRECONDITION if a new or changed rule is for traffic that cannot be filtered */
function assertEnforceable(
  store: StoreView,
  spec: PolicySpec,
  changes: readonly RuleChange[],
): void {
  const changed = new Set(changes.map(({ rule }) => rule))
  const rules = spec.network.filter(({ name }) => changed.has(`network.${name}`))
  const problems = store.list('services').flatMap(({ spec: service }) =>
    rules.flatMap((rule) =>
      networkViolations(store, [rule], service)
        .filter(({ mode }) => mode === 'enforce' || isTarget(rule, serviceWorkload(service)))
        .map(({ reason }) => `network.${rule.name}: service "${service.Name}": ${reason}`),
    ),
  )
  if (problems.length === 0) return
  throw preconditionError(['the policy was not applied:', ...problems].join('\n'))
}

function writeAction(current: Policy | undefined, spec: PolicySpec | undefined): Action {
  const table = 'policies'
  if (spec === undefined) return { type: 'remove', table, id: POLICY_ID }
  return putAction(table, { id: POLICY_ID, spec }, current)
}
