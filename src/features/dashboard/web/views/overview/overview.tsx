/** The first page: the swarm's health, its problems, what runs where, and recent events. */
import type { JSX } from 'preact'
import { isWaitingToJoin } from '../../../../../api/problems/problem.ts'
import { pluralise } from '../../../../../base/wording.ts'
import { Icon } from '../../components/icon.tsx'
import { Page } from '../../components/layout.tsx'
import { Empty } from '../../components/notices.tsx'
import { ProblemList } from '../../components/problem-list.tsx'
import { useDashboard, useIsConnected, useSwarm } from '../../dashboard-context.ts'
import { useSelection } from '../../observable.ts'
import { needsAttention, taskLabel } from '../../swarm/states.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'
import { Board } from './board.tsx'
import { healthSentence } from './health-sentence.ts'
import { Failovers, RecentEvents } from './recent-events.tsx'
import './overview.css'

export function Overview(): JSX.Element {
  const swarm = useSwarm()
  const hasLeader = useSelection(useDashboard().swarm.currency, (value) => value?.hasLeader)
  const { tone, text } = healthSentence(swarm, { isLive: useIsConnected() && hasLeader === true })
  const { problems = [], notes = [] } = Object.groupBy(swarm.status.Problems, (problem) =>
    needsAttention(problem) ? 'problems' : 'notes',
  )
  return (
    <Page title="Overview">
      <div class={`health ${tone}`}>
        <Icon name={tone} />
        <div>
          <p class="health-sentence" role="status">
            {text}
          </p>
          {swarm.nodes.size > 0 && (
            <p class="muted">{totals(swarm).map(keepTogether).join(' · ')}</p>
          )}
        </div>
      </div>
      {swarm.source.State === 'inactive' && !problems.some(isWaitingToJoin) ? (
        <Empty title="Create a swarm, or join one" command="skein swarm init">
          To join a swarm, run <code>skein swarm join-token worker</code> on one of its managers.
        </Empty>
      ) : (
        <ProblemList problems={problems} />
      )}
      <Failovers />
      {swarm.nodes.size > 0 && <Board />}
      <ProblemList label="Notes" problems={notes} />
      <RecentEvents />
    </Page>
  )
}

/** Prevents a line break after a number. */
function keepTogether(text: string): string {
  return text.replace(/(?<=^\d+) /, '\u00A0')
}

function totals(swarm: SwarmState): readonly string[] {
  const nodes = [...swarm.nodes.values()]
  const leader = nodes.find(({ IsLeader }) => IsLeader)
  const managers = nodes.filter(({ Role }) => Role === 'manager').length
  const running = [...swarm.tasks.values()].filter(
    (task) => task.State === 'running' && taskLabel(task, swarm).tone === 'good',
  )
  return [
    ...(leader === undefined ? [] : [`Leader ${leader.Name}`]),
    ...(swarm.status.Sites ? [pluralise(swarm.status.Sites.length, 'site')] : []),
    pluralise(managers, 'manager'),
    pluralise(nodes.length - managers, 'worker'),
    pluralise(running.length, 'running task'),
  ]
}
