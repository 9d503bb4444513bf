/** The page for deploying a stack file: enter it, check the dry run, then follow the progress. */
import type { JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import type { StackPlanJson } from '../../../../../api/stacks/plan-json.ts'
import type { DeployLineJson } from '../../../../../api/stacks/stack-json.ts'
import { pluralise } from '../../../../../base/wording.ts'
import { useObstacle } from '../../components/action-button.tsx'
import { Ago } from '../../components/ago.tsx'
import { Dialog, EquivalentCommand } from '../../components/dialog.tsx'
import { Card, Page } from '../../components/layout.tsx'
import { Empty, Loading, Notice, managerAdvice } from '../../components/notices.tsx'
import { useCanChange, useSwarm } from '../../dashboard-context.ts'
import { Link, pathOf, useQuery } from '../../router.tsx'
import { deployCommand, originOf } from './draft.ts'
import { OriginNotice } from './origin-notice.tsx'
import { Messages, PlanView } from './plan-view.tsx'
import { StackForm } from './stack-form.tsx'
import { STACKS_PARENT, StackServices, useStack } from './stack-page.tsx'
import { versionOf } from './stacks.ts'
import { useDefinition } from './use-definition.ts'
import { useDeployment, type Deployment } from './use-deployment.ts'
import './stacks.css'

export function DeployStack(): JSX.Element {
  const [name] = useQuery('name')
  const [swarm, canChange] = [useSwarm(), useCanChange()]
  return (
    <Page title="Deploy a stack" parent={STACKS_PARENT}>
      {!canChange ? (
        <Empty title="The read-only role cannot deploy stacks">
          Sign in with a token for the full role. A dry run needs that role too.
        </Empty>
      ) : swarm.source.IsManager ? (
        <Editor key={name} initialName={name} />
      ) : (
        <Empty title="Only a manager can deploy stacks">{managerAdvice(swarm)}</Empty>
      )}
    </Page>
  )
}

function Editor({ initialName }: { readonly initialName: string }): JSX.Element {
  const deployment = useDeployment(initialName)
  const { draft, stage } = deployment
  const stack = useStack(draft.name.trim())
  const isBusy = stage.type === 'planning' || stage.type === 'deploying'
  const plan = (): void => {
    if (!isBusy) void deployment.plan()
  }
  const isUntouched = draft.content === (draft.origin?.content ?? '')
  const definition = useDefinition(initialName, isUntouched, deployment.edit)
  const origin = originOf(draft)
  if (definition.isLoading) return <Loading>Loading the current definition…</Loading>
  return (
    <>
      {definition.error !== undefined && (
        <Notice tone="warning">
          <p>The current definition could not be loaded, so paste the whole stack file.</p>
          <p class="sentence">{definition.error}</p>
        </Notice>
      )}
      {origin && (
        <OriginNotice
          origin={origin}
          isOutdated={
            stage.type !== 'deploying' &&
            stage.type !== 'deployed' &&
            origin.version !== versionOf(stack)
          }
          onReload={definition.load}
        />
      )}
      <div class="columns stack-editor">
        <StackForm
          draft={draft}
          isLocked={stage.type === 'deploying'}
          onChange={deployment.edit}
          onSubmit={plan}
        />
        <Card
          title={'lines' in stage ? 'Deployment' : 'Dry run'}
          aside={stage.type === 'planned' ? <Ago time={stage.timeMs} /> : undefined}
        >
          <Result deployment={deployment} />
          <Controls deployment={deployment} />
        </Card>
      </div>
      {'lines' in stage && stack && <StackServices stack={stack} />}
    </>
  )
}

interface DeploymentProps {
  readonly deployment: Deployment
}

function Result({ deployment: { stage, draft, earlierError } }: DeploymentProps): JSX.Element {
  const name = draft.name.trim()
  const result = useRef<HTMLDivElement>(null)
  // The Deploy button disappears when it is pressed, which would lose the keyboard's position.
  useEffect(() => {
    if (stage.type === 'deploying') result.current?.focus()
  }, [stage.type])
  return (
    <div class="page stack-result" ref={result} tabIndex={-1}>
      {stage.type === 'editing' && (
        <p class="muted">
          {earlierError === undefined
            ? 'Start with a dry run, which shows what would change and where tasks would run.'
            : 'The last dry run found these problems, before your latest changes:'}
        </p>
      )}
      {earlierError !== undefined && <Messages tone="idle" messages={earlierError.split('\n')} />}
      {stage.type === 'planning' && <Loading>Checking the stack…</Loading>}
      {stage.type === 'planned' && <PlanView plan={stage.plan} />}
      {'lines' in stage && <Steps lines={stage.lines} />}
      {stage.type === 'deploying' && (
        <Loading>Deploying. This continues if you close the page.</Loading>
      )}
      {'error' in stage && <Messages tone="bad" messages={stage.error.split('\n')} />}
      {stage.type === 'deployed' && (
        <Notice tone="good">
          The swarm has accepted all changes to <Link href={pathOf('stacks', name)}>{name}</Link>.
          Its services are shown below.
        </Notice>
      )}
    </div>
  )
}

function Steps({ lines }: { readonly lines: readonly DeployLineJson[] }): JSX.Element {
  const warnings = lines.flatMap((line) => ('warning' in line ? line.warning : []))
  return (
    <>
      <div role="log" aria-label="Progress">
        {lines.map((line, index) => 'status' in line && <p key={index}>{line.status}</p>)}
      </div>
      <Messages tone="warning" messages={[...new Set(warnings)]} />
    </>
  )
}

function Controls({ deployment }: DeploymentProps): JSX.Element {
  const { draft, stage } = deployment
  const obstacle = useObstacle()
  const isPlanned = stage.type === 'planned'
  const flags = isPlanned || 'lines' in stage ? [] : ['--dry-run']
  const hasCommand = originOf(draft) === undefined
  return (
    <>
      {hasCommand && <EquivalentCommand text={deployCommand(draft, ...flags)} />}
      {hasCommand && draft.variables.trim() !== '' && (
        <p class="muted">The command reads the variables from .env next to stack.yml.</p>
      )}
      {obstacle !== undefined && <Notice tone="warning">{obstacle}</Notice>}
      <div class="row end">
        <button
          type="submit"
          form="stack-form"
          class={flags.length > 0 ? 'primary' : undefined}
          disabled={obstacle !== undefined || stage.type === 'deploying'}
        >
          Dry run
        </button>
        {isPlanned && (
          <DeployButton deployment={deployment} plan={stage.plan} obstacle={obstacle} />
        )}
      </div>
    </>
  )
}

interface DeployButtonProps extends DeploymentProps {
  readonly plan: StackPlanJson
  readonly obstacle: string | undefined
}

function DeployButton({ deployment, plan, obstacle }: DeployButtonProps): JSX.Element {
  const { draft, deploy } = deployment
  const [isAsking, setIsAsking] = useState(false)
  const removed = plan.Objects.filter(({ Action }) => Action === 'remove').map(({ Name }) => Name)
  return (
    <>
      <button
        type="button"
        class="primary"
        disabled={obstacle !== undefined}
        onClick={() => (draft.prune ? setIsAsking(true) : void deploy())}
      >
        Deploy
      </button>
      {isAsking && (
        <Dialog
          isDestructive
          title={
            removed.length === 0
              ? 'Deploy and prune?'
              : `Deploy and remove ${pluralise(removed.length, 'service')}?`
          }
          submitText="Deploy and remove"
          command={originOf(draft) === undefined ? deployCommand(draft) : ''}
          obstacle={obstacle}
          onSubmit={deploy}
          onClose={() => setIsAsking(false)}
        >
          <p>
            Every service of this stack that is not in the file will be removed. Volumes are kept.
            The dry run found: <strong>{removed.join(', ') || 'none'}</strong>.
          </p>
        </Dialog>
      )}
    </>
  )
}
