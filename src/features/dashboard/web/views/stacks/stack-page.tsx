/** `/stacks/NAME`: the problems and the services of one stack. */
import type { JSX } from 'preact'
import { pluralise } from '../../../../../base/wording.ts'
import { commandLine } from '../../../actions.ts'
import { Badge } from '../../components/badge.tsx'
import { EquivalentCommand } from '../../components/dialog.tsx'
import { Card, Page } from '../../components/layout.tsx'
import { Empty } from '../../components/notices.tsx'
import { ProblemList } from '../../components/problem-list.tsx'
import { Table } from '../../components/table.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { Link } from '../../router.tsx'
import { problemsOf } from '../../swarm/states.ts'
import { serviceColumns } from '../service/service-list.tsx'
import { RemoveStack } from './remove-stack.tsx'
import { DEPLOY_PATH, stacksOf, type Stack } from './stacks.ts'

export const STACKS_PARENT = { text: 'Stacks', href: '/stacks' }

export function StackPage({ name }: { readonly name: string }): JSX.Element {
  const stack = useStack(name)
  const deploy = (
    <Link class="button" href={`${DEPLOY_PATH}?${new URLSearchParams({ name })}`}>
      {stack === undefined ? 'Deploy' : 'Deploy a new version'}
    </Link>
  )
  return (
    <Page
      title={name}
      parent={STACKS_PARENT}
      badges={stack && <Badge {...stack.label} />}
      subtitle={
        stack && `${pluralise(stack.services.length, 'service')}, ${stack.taskCounts} tasks running`
      }
      actions={[deploy, stack && <RemoveStack name={name} />]}
    >
      {stack === undefined ? (
        <Empty title="There is no stack with this name">It may have been removed.</Empty>
      ) : (
        <>
          <StackServices stack={stack} />
          <EquivalentCommand text={commandLine(['stack', 'services', name])} />
        </>
      )}
    </Page>
  )
}

export function useStack(name: string): Stack | undefined {
  return stacksOf(useSwarm()).find((stack) => stack.name === name)
}

export function StackServices({ stack }: { readonly stack: Stack }): JSX.Element {
  const swarm = useSwarm()
  const { services } = stack
  return (
    <>
      <ProblemList problems={services.flatMap(({ ID }) => problemsOf(ID, swarm.status.Problems))} />
      <Card title="Services">
        <Table
          label="Services"
          columns={serviceColumns(swarm)}
          rows={services}
          keyOf={({ ID }) => ID}
          empty={null}
        />
      </Card>
    </>
  )
}
