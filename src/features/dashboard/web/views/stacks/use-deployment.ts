/** The state of the deployment form. A dry run is valid only until the draft changes. */
import { useRef, useState } from 'preact/hooks'
import type { StackPlanJson } from '../../../../../api/stacks/plan-json.ts'
import type { DeployLineJson } from '../../../../../api/stacks/stack-json.ts'
import { messageOf } from '../../api/api.ts'
import { useDashboard, useLateFailure } from '../../dashboard-context.ts'
import { originOf, type Draft, type Origin } from './draft.ts'
import { deployStack, planStack } from './stack-requests.ts'
import { stacksOf, versionOf, type Stack } from './stacks.ts'

export type Stage =
  | { readonly type: 'editing' | 'planning' }
  | { readonly type: 'planned'; readonly plan: StackPlanJson; readonly timeMs: number }
  | { readonly type: 'rejected'; readonly error: string }
  | { readonly type: 'deploying' | 'deployed'; readonly lines: readonly DeployLineJson[] }
  | { readonly type: 'stopped'; readonly lines: readonly DeployLineJson[]; readonly error: string }

export interface Deployment {
  readonly draft: Draft
  readonly stage: Stage
  /** The error of an earlier draft, which stays visible while the user corrects it. */
  readonly earlierError: string | undefined
  readonly edit: (change: Partial<Draft>) => void
  readonly plan: () => Promise<void>
  readonly deploy: () => Promise<void>
}

/**
 * Drafts that have not been deployed, by the name with which the form was opened. They outlast a
 * visit to another view or a new sign-in, but stay in memory because they may contain secrets.
 */
const unfinished = new Map<string, Draft>()

/**
 * Definitions from which a deployment has started. Only differences from the definition are
 * deployed, so undoing an edit afterwards would change nothing.
 */
const used = new WeakSet<Origin>()

const USED_ERROR =
  'Your last deployment has changed the stack. Reload the definition, and then edit it again.'

function isOriginUsed(draft: Draft, stacks: readonly Stack[]): boolean {
  const origin = originOf(draft)
  if (origin === undefined || !used.has(origin)) return false
  return origin.version !== versionOf(stacks.find(({ name }) => name === draft.name.trim()))
}

export function useDeployment(initialName: string): Deployment {
  const { api, swarm, notify } = useDashboard()
  const reportLate = useLateFailure()
  const [draft, setDraft] = useState<Draft>(
    unfinished.get(initialName) ?? {
      name: initialName,
      content: '',
      variables: '',
      prune: false,
      compose: false,
    },
  )
  const latest = useRef(draft)
  const [result, setResult] = useState<{ readonly draft: Draft; readonly stage: Stage }>()
  const setStage = (stage: Stage): void => {
    if (latest.current === draft) setResult({ draft, stage })
  }
  const isCurrent = result?.draft === draft
  return {
    draft,
    stage: isCurrent ? result.stage : { type: 'editing' },
    earlierError: !isCurrent && result?.stage.type === 'rejected' ? result.stage.error : undefined,
    edit(change) {
      latest.current = { ...latest.current, ...change }
      unfinished.set(initialName, latest.current)
      setDraft(latest.current)
    },
    async plan() {
      if (isOriginUsed(draft, stacksOf(swarm.state.value))) {
        return setStage({ type: 'rejected', error: USED_ERROR })
      }
      setStage({ type: 'planning' })
      try {
        setStage({ type: 'planned', plan: await planStack(api, draft), timeMs: swarm.nowMs() })
      } catch (error) {
        setStage({ type: 'rejected', error: messageOf(error) })
      }
    },
    async deploy() {
      let lines: readonly DeployLineJson[] = []
      if (draft.origin !== undefined) used.add(draft.origin)
      setStage({ type: 'deploying', lines })
      try {
        await deployStack(api, draft, (line) => {
          lines = [...lines, line]
          setStage({ type: 'deploying', lines })
        })
      } catch (error) {
        setStage({ type: 'stopped', lines, error: messageOf(error) })
        reportLate(`The deployment of ${draft.name.trim()} needs attention`, error)
        return
      }
      if (unfinished.get(initialName) === draft) unfinished.delete(initialName)
      setStage({ type: 'deployed', lines })
      notify(`Deployed stack ${draft.name.trim()}`)
    },
  }
}
