/** A table that can be sorted and filtered. On a phone, each row becomes a block. */
import type { ComponentChildren, JSX } from 'preact'
import { useState } from 'preact/hooks'
import { byName } from '../../../../base/wording.ts'
import { useQuery } from '../router.tsx'
import { Icon } from './icon.tsx'
import { Empty } from './notices.tsx'

/** More rows are added on request, so that long lists render quickly. */
const PAGE_ROWS = 100

/** A longer word, such as a digest, may be broken so that its table fits. */
const LONG_WORD = /\S{25}/

export interface Column<T> {
  readonly title: string
  /** Used for sorting and filtering, and shown unless there is a `render` function. */
  readonly value?: (row: T) => string | number
  readonly render?: (row: T) => ComponentChildren
  /** Aligns the column to the right. */
  readonly isNumeric?: boolean
}

interface TableProps<T> {
  /** The accessible name, as a plural noun: `Services`. */
  readonly label: string
  readonly columns: readonly Column<T>[]
  /** The rows, in their default order. */
  readonly rows: readonly T[]
  readonly keyOf: (row: T) => string
  /** Shown instead of the table if there are no rows. */
  readonly empty: ComponentChildren
  /**
   * Makes this the page's main table: it gets a filter box and sortable columns, which are kept in
   * the URL as `?filter=` and `?sort=`.
   */
  readonly isMain?: boolean
  /** Returns the group of a row. Groups are shown only while the rows are in default order. */
  readonly groupOf?: ((row: T) => RowGroup | undefined) | undefined
}

export interface RowGroup {
  readonly key: string
  readonly heading: ComponentChildren
}

export function Table<T>(props: TableProps<T>): JSX.Element {
  const { label, columns, rows, keyOf, empty, isMain = false, groupOf } = props
  const [[filter], [sort]] = [useQuery('filter'), useQuery('sort')]
  const [limit, setLimit] = useState(PAGE_ROWS)
  if (rows.length === 0) return <>{empty}</>
  const matches = isMain ? sortRows(filterRows(rows, columns, filter), columns, sort) : rows
  const groups = Map.groupBy(matches.slice(0, limit), (row) =>
    sort === '' ? groupOf?.(row) : undefined,
  )
  return (
    <div class={isMain ? 'table card' : 'table'}>
      {isMain && <FilterBox label={label} shown={matches.length} total={rows.length} />}
      <table aria-label={label}>
        <thead>
          <tr>
            {columns.map((column) => (
              <Heading key={column.title} column={column} isSortable={isMain} />
            ))}
          </tr>
        </thead>
        {[...groups].map(([group, members]) => (
          <tbody key={group?.key}>
            {group && (
              <tr class="row-group">
                <th scope="rowgroup" colSpan={columns.length}>
                  {group.heading}
                </th>
              </tr>
            )}
            {members.map((row) => (
              <tr key={keyOf(row)}>
                {columns.map(({ title, value, render = value, isNumeric }) => (
                  <td key={title} data-title={title} class={isNumeric ? 'numeric' : undefined}>
                    <div class={value && !LONG_WORD.test(`${value(row)}`) ? 'words' : undefined}>
                      {render?.(row)}
                    </div>
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        ))}
      </table>
      {matches.length === 0 && <Empty title="Nothing matches the filter" />}
      {matches.length > limit && (
        <button type="button" onClick={() => setLimit(limit + PAGE_ROWS)}>
          Show more ({matches.length - limit} left)
        </button>
      )}
    </div>
  )
}

interface FilterBoxProps {
  readonly label: string
  readonly shown: number
  readonly total: number
}

function FilterBox({ label, shown, total }: FilterBoxProps): JSX.Element {
  const [filter, setFilter] = useQuery('filter')
  return (
    <div class="card-header">
      <input
        type="search"
        aria-label={`Filter ${label.toLowerCase()}`}
        placeholder="Filter"
        value={filter}
        onInput={(event) => setFilter(event.currentTarget.value)}
      />
      <span class="muted" role="status">
        {shown === total ? `${total} in total` : `${shown} of ${total}`}
      </span>
    </div>
  )
}

interface HeadingProps<T> {
  readonly column: Column<T>
  readonly isSortable: boolean
}

function Heading<T>({ column, isSortable }: HeadingProps<T>): JSX.Element {
  const [sort, setSort] = useQuery('sort')
  const name = column.title.toLowerCase()
  const order = sort === name ? 'ascending' : sort === `-${name}` ? 'descending' : undefined
  const canSort = isSortable && column.value !== undefined
  return (
    <th
      scope="col"
      class={column.isNumeric ? 'numeric' : undefined}
      aria-sort={canSort ? order : undefined}
    >
      {canSort ? (
        <button
          type="button"
          class="plain"
          onClick={() => setSort(sort === name ? `-${name}` : name)}
        >
          {column.title}
          {order && <Icon name={order === 'ascending' ? 'up' : 'down'} />}
        </button>
      ) : (
        column.title
      )}
    </th>
  )
}

function filterRows<T>(
  rows: readonly T[],
  columns: readonly Column<T>[],
  filter: string,
): readonly T[] {
  const words = filter.toLowerCase().split(/\s+/)
  return rows.filter((row) => {
    const text = columns
      .map(({ value }) => value?.(row) ?? '')
      .join('\n')
      .toLowerCase()
    return words.every((word) => text.includes(word))
  })
}

function sortRows<T>(
  rows: readonly T[],
  columns: readonly Column<T>[],
  sort: string,
): readonly T[] {
  const sign = sort.startsWith('-') ? -1 : 1
  const value = columns.find(({ title }) => title.toLowerCase() === sort.replace(/^-/, ''))?.value
  if (value === undefined) return rows
  return rows.toSorted((first, second) => {
    const [a, b] = [value(first), value(second)]
    return sign * (typeof a === 'number' && typeof b === 'number' ? a - b : byName(`${a}`, `${b}`))
  })
}
