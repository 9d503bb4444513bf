/** `skein explain` for a service or a task: why it waits, where it can run, and what would help. */
import type { JSX } from 'preact'
import type { AutoscalingJson } from '../../../../../api/services/scaling-json.ts'
import type {
  NodeVerdictJson,
  PlacementJson,
  WaitJson,
} from '../../../../../api/services/explain-json.ts'
import * as wording from '../../../../../api/services/explain-wording.ts'
import { nameList } from '../../../../../base/wording.ts'
import { commandLine } from '../../../actions.ts'
import { useResource } from '../../api/use-resource.ts'
import { Ago } from '../../components/ago.tsx'
import { Badge } from '../../components/badge.tsx'
import { Command } from '../../components/command.tsx'
import { EquivalentCommand } from '../../components/dialog.tsx'
import { Card, Facts } from '../../components/layout.tsx'
import { Loaded, Notice, OnManager } from '../../components/notices.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { NodeLink } from './task-tables.tsx'
import { routePath } from '../../api/api.ts'

const REFRESH_MS = 5_000

interface ExplanationProps {
  readonly id: string
  /** The argument of the equivalent command. */
  readonly name: string
}

export function Explanation(props: ExplanationProps): JSX.Element {
  return (
    <OnManager what="The explanation">
      <Sections {...props} />
    </OnManager>
  )
}

function Sections({ id, name }: ExplanationProps): JSX.Element {
  const resource = useResource(routePath('GET /skein/explain', { query: { name: id } }), {
    refreshMs: REFRESH_MS,
  })
  const age = (
    <span>
      checked <Ago time={resource.timeMs ?? Number.NaN} />
    </span>
  )
  return (
    <Loaded resource={resource}>
      {({ Summary, Warnings, Waits, Placement: placement, Autoscaling: autoscaling }) => (
        <>
          <Card title="Explanation" aside={age}>
            {Warnings.map((warning) => (
              <Notice tone="warning">{warning}</Notice>
            ))}
            <p class="sentence">{Summary}</p>
            {Waits.map((wait) => (
              <Wait wait={wait} />
            ))}
            <EquivalentCommand text={commandLine(['explain', name])} />
          </Card>
          {placement && <Suggestions placement={placement} />}
          {placement && <Nodes placement={placement} />}
          {autoscaling && <Autoscaling autoscaling={autoscaling} />}
        </>
      )}
    </Loaded>
  )
}

function Wait({ wait }: { readonly wait: WaitJson }): JSX.Element {
  const { Tasks, Reason, Error: error, Advice } = wait
  const names = Tasks.map(({ Name }) => Name)
  return (
    <Notice tone={error === undefined ? 'busy' : 'warning'}>
      {names.length > 0 && <strong>{nameList(names, 5)}</strong>}
      <p class="sentence">{Reason}</p>
      {error !== undefined && <p>Error: {error}</p>}
      {Advice !== undefined && <p>Fix: {Advice}</p>}
    </Notice>
  )
}

function Suggestions({ placement }: { readonly placement: PlacementJson }): JSX.Element | null {
  if (placement.Suggestions.length === 0) return null
  return (
    <Card title={wording.suggestionsHeading(placement)}>
      <ul class="suggestions">
        {placement.Suggestions.map((suggestion) => (
          <li>
            <p class="sentence">
              {suggestion.Text}
              {wording.placesText(suggestion, placement.Waiting)}
            </p>
            {suggestion.Notes.map((note) => (
              <p class="muted sentence">{note}</p>
            ))}
            {suggestion.Commands.map((command) => (
              <Command text={command} />
            ))}
          </li>
        ))}
      </ul>
    </Card>
  )
}

const NODE_COLUMNS: readonly Column<NodeVerdictJson>[] = [
  { title: 'Node', render: ({ ID }) => <NodeLink id={ID} /> },
  {
    title: 'Result',
    render: ({ Rejections, Rank }) =>
      Rejections.length > 0 ? (
        <Badge tone="warning" text="ruled out" />
      ) : (
        <Badge tone="good" text={Rank === undefined ? 'accepted' : `rank ${Rank}`} />
      ),
  },
  {
    title: 'Why',
    render: ({ Rejections, Score }) =>
      Rejections.length === 0
        ? Score && wording.scoreText(Score)
        : Rejections.map(({ Filter, Reason }) => (
            <p>
              <strong>{Filter}:</strong> {Reason}
            </p>
          )),
  },
]

function Nodes({ placement }: { readonly placement: PlacementJson }): JSX.Element {
  return (
    <Card title={wording.nodesHeading(placement)}>
      <Table
        label="Nodes"
        columns={NODE_COLUMNS}
        rows={placement.Nodes}
        keyOf={({ ID }) => ID}
        empty={null}
      />
    </Card>
  )
}

function Autoscaling({ autoscaling }: { readonly autoscaling: AutoscalingJson }): JSX.Element {
  const { Policy: policy, Measurement: measurement, Reason, Decisions } = autoscaling
  return (
    <Card title={policy === undefined ? 'Not autoscaled' : 'Autoscaling'}>
      <p class="sentence">{Reason}</p>
      {policy && (
        <Facts
          facts={[
            ['Replicas', `${policy.Min} to ${policy.Max}`],
            ['Target', policy.Targets.map(wording.targetText).join(', ')],
            ['Measured', measurement && wording.measurementText(measurement)],
          ]}
        />
      )}
      <Table
        label="Scaling decisions"
        columns={[
          { title: 'Decided', render: ({ Time }) => <Ago time={Time} /> },
          { title: 'Replicas', value: ({ From, To }) => `${From} → ${To}` },
          { title: 'Reason', value: (decision) => decision.Reason },
        ]}
        rows={Decisions.toReversed()}
        keyOf={({ Time }) => Time}
        empty={null}
      />
    </Card>
  )
}
