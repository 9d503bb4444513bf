import type { MetricsSink } from '../raft/index.ts'

export class RaftMetrics implements MetricsSink {
  count(): void {}
  gauge(): void {}
  timing(): void {}
}
