/** Applies the frames of `GET /skein/changes` as a client would, and keeps them for inspection. */
import type {
  ChangeFrame,
  Delta,
  EventSummary,
  NodeSummary,
  ServiceSummary,
  TaskSummary,
} from '../changes/change-json.ts'
import type { StatusReport } from '../problems/status-report.ts'

export class ChangeMirror {
  readonly frames: ChangeFrame[] = []
  readonly nodes = new Map<string, NodeSummary>()
  readonly services = new Map<string, ServiceSummary>()
  readonly tasks = new Map<string, TaskSummary>()

  apply(frame: ChangeFrame): void {
    this.frames.push(frame)
    if (frame.Reset) for (const table of [this.nodes, this.services, this.tasks]) table.clear()
    applyDelta(this.nodes, frame.Nodes)
    applyDelta(this.services, frame.Services)
    applyDelta(this.tasks, frame.Tasks)
  }

  /** Returns the value of a field in the latest frame that has it. */
  latest<Field extends keyof ChangeFrame>(field: Field): ChangeFrame[Field] | undefined {
    return this.frames.findLast((frame) => field in frame)?.[field]
  }

  get problems(): StatusReport['Problems'] {
    return (this.latest('Status')?.Problems ?? []).filter(({ Intended }) => !Intended)
  }

  get problemKinds(): string[] {
    return this.problems.map(({ Kind }) => Kind)
  }

  get events(): EventSummary[] {
    return this.frames.flatMap(({ Events = [] }) => Events)
  }
}

function applyDelta<T extends { readonly ID: string }>(
  table: Map<string, T>,
  { Put = [], Removed = [] }: Delta<T> = {},
): void {
  for (const summary of Put) table.set(summary.ID, summary)
  for (const id of Removed) table.delete(id)
}
