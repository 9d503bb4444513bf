/** `/stacks`: every stack with its health. */
import type { JSX } from 'preact'
import { Ago } from '../../components/ago.tsx'
import { Badge } from '../../components/badge.tsx'
import { EquivalentCommand } from '../../components/dialog.tsx'
import { Icon } from '../../components/icon.tsx'
import { Page } from '../../components/layout.tsx'
import { Empty } from '../../components/notices.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { Link, pathOf } from '../../router.tsx'
import { DEPLOY_PATH, lastUpdateMs, portsText, stacksOf, type Stack } from './stacks.ts'

const COLUMNS: readonly Column<Stack>[] = [
  {
    title: 'Name',
    value: ({ name }) => name,
    render: ({ name }) => <Link href={pathOf('stacks', name)}>{name}</Link>,
  },
  { title: 'State', value: ({ label }) => label.text, render: ({ label }) => <Badge {...label} /> },
  { title: 'Services', value: ({ services }) => services.length },
  { title: 'Tasks', value: ({ taskCounts }) => taskCounts },
  { title: 'Ports', value: ({ services }) => portsText(services) },
  {
    title: 'Updated',
    value: ({ services }) => lastUpdateMs(services),
    render: ({ services }) => <Ago time={lastUpdateMs(services)} />,
  },
]

export function StackList(): JSX.Element {
  const deploy = (
    <Link class="button primary" href={DEPLOY_PATH}>
      <Icon name="plus" />
      Deploy a stack
    </Link>
  )
  const empty = (
    <Empty title="There are no stacks" command="skein stack deploy -c stack.yml NAME">
      A stack is a set of services that are deployed together from one Compose file.
    </Empty>
  )
  return (
    <Page title="Stacks" actions={deploy}>
      <Table
        isMain
        label="Stacks"
        columns={COLUMNS}
        rows={stacksOf(useSwarm())}
        keyOf={({ name }) => name}
        empty={empty}
      />
      <EquivalentCommand text="skein stack ls" />
    </Page>
  )
}
