/** What the plain tables share: their age and command, and the common columns. */
import type { ComponentChildren, JSX } from 'preact'
import { byName } from '../../../../../base/wording.ts'
import { useResource, type Resource } from '../../api/use-resource.ts'
import { Ago } from '../../components/ago.tsx'
import { Tag } from '../../components/badge.tsx'
import { EquivalentCommand } from '../../components/dialog.tsx'
import { Icon } from '../../components/icon.tsx'
import { Page } from '../../components/layout.tsx'
import { Loaded, OnManager } from '../../components/notices.tsx'
import type { Column } from '../../components/table.tsx'
import { useDashboard, useIsManager } from '../../dashboard-context.ts'
import { useSelection } from '../../observable.ts'
import { Link, pathOf } from '../../router.tsx'
import { STACK_LABEL } from '../../../../../store/specs/spec.ts'
import type { ServiceJson } from '../../../../../api/services/service-json.ts'
import type { ApiPath } from '../../api/api.ts'

export type Labels = Readonly<Record<string, string>> | null | undefined

/** Reads a path, and reads it again after each event of one of the given types. */
export function useListing<T>(path: ApiPath<T> | undefined, types: readonly string[]): Resource<T> {
  const version = useSelection(useDashboard().swarm.state, ({ events }) =>
    events.findLast(({ Type }) => types.includes(Type)),
  )
  return useResource<T>(path, { version })
}

/** Returns the path on a manager, and undefined elsewhere so that nothing is requested. */
export function useManagerPath<Path extends string>(path: Path): Path | undefined {
  return useIsManager() ? path : undefined
}

export function useServices(): Resource<readonly ServiceJson[]> {
  return useListing(useManagerPath('/services'), ['service'])
}

/** Combines two resources into one, which is as old as the older of them. */
export function both<A, B>(a: Resource<A>, b: Resource<B>): Resource<readonly [A, B]> {
  const isComplete = a.data !== undefined && b.data !== undefined
  return {
    data: isComplete ? [a.data, b.data] : undefined,
    timeMs: isComplete ? Math.min(a.timeMs ?? 0, b.timeMs ?? 0) : undefined,
    error: a.error ?? b.error,
    reload() {
      a.reload()
      b.reload()
    },
  }
}

interface TablePageProps<T> {
  readonly title: string
  readonly subtitle: string
  readonly command: string
  /** If set, only a manager has the data. This is the subject of the sentence that says so. */
  readonly managerOnly?: string
  readonly resource: Resource<T>
  /** Controls to show next to the title. */
  readonly actions?: ComponentChildren
  readonly children: (data: T) => ComponentChildren
}

export function TablePage<T>(props: TablePageProps<T>): JSX.Element {
  const { title, subtitle, command, managerOnly, resource } = props
  const age = resource.timeMs !== undefined && (
    <>
      <span class="muted">
        Read <Ago time={resource.timeMs} />
      </span>
      <button type="button" onClick={resource.reload}>
        <Icon name="refresh" />
        Refresh
      </button>
    </>
  )
  const content = (
    <>
      <Loaded resource={resource}>{props.children}</Loaded>
      <EquivalentCommand text={command} />
    </>
  )
  return (
    <Page title={title} subtitle={subtitle} actions={[age, props.actions]}>
      {managerOnly === undefined ? content : <OnManager what={managerOnly}>{content}</OnManager>}
    </Page>
  )
}

export function timeColumn<T>(title: string, timeOf: (row: T) => string): Column<T> {
  return {
    title,
    value: timeOf,
    // Predefined objects have Go's zero time.
    render: (row) => Date.parse(timeOf(row)) > 0 && <Ago time={timeOf(row)} />,
  }
}

/** A column for the stack that an object belongs to, and one for its other labels. */
export function labelColumns<T>(labelsOf: (row: T) => Labels): Column<T>[] {
  const stackOf = (row: T): string => labelsOf(row)?.[STACK_LABEL] ?? ''
  const pairsOf = (row: T): string[] =>
    Object.entries(labelsOf(row) ?? {})
      .filter(([key]) => key !== STACK_LABEL)
      .map(([key, value]) => (value === '' ? key : `${key}=${value}`))
  return [
    {
      title: 'Stack',
      value: stackOf,
      render: (row) =>
        stackOf(row) !== '' && <Link href={pathOf('stacks', stackOf(row))}>{stackOf(row)}</Link>,
    },
    {
      title: 'Labels',
      value: (row) => pairsOf(row).join(' '),
      render: (row) => pairsOf(row).flatMap((pair) => [<Tag key={pair}>{pair}</Tag>, ' ']),
    },
  ]
}

/** A service, or a standalone container, that uses an object. */
export interface User {
  readonly name: string
  readonly isService: boolean
}

export function servicesWhere(
  services: readonly ServiceJson[],
  isUser: (service: ServiceJson) => boolean,
): User[] {
  return services.filter(isUser).map(({ Spec }) => ({ name: Spec.Name, isService: true }))
}

export function usersColumn<T>(title: string, usersOf: (row: T) => readonly User[]): Column<T> {
  const sorted = (row: T): User[] =>
    [...new Map(usersOf(row).map((user) => [user.name, user])).values()].toSorted((a, b) =>
      byName(a.name, b.name),
    )
  return {
    title,
    value: (row) =>
      sorted(row)
        .map(({ name }) => name)
        .join(' ') || 'none',
    render(row) {
      const users = sorted(row)
      if (users.length === 0) return <span class="muted">none</span>
      return users.flatMap(({ name, isService }, index) => [
        index > 0 && ', ',
        isService ? (
          <Link key={name} href={pathOf('services', name)}>
            {name}
          </Link>
        ) : (
          name
        ),
      ])
    },
  }
}
