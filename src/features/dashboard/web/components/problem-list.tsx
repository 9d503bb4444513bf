/** Lists problems, each with its cause and its fix. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { isSiteProblem, type Problem } from '../../../../api/problems/problem.ts'
import { useCommandHere, useSwarm } from '../dashboard-context.ts'
import { Link, pathOf } from '../router.tsx'
import { adviceParts, problemHeadline } from '../swarm/problem-text.ts'
import { sitePath } from '../swarm/sites.ts'
import { criticalFirst, needsAttention, problemTone } from '../swarm/states.ts'
import type { SwarmState } from '../swarm/swarm-state.ts'
import { Ago } from './ago.tsx'
import { Icon } from './icon.tsx'

const SHOWN_AT_FIRST = 4

interface ProblemListProps {
  readonly problems: readonly Problem[]
  /** The accessible name, which must be unique on the page. */
  readonly label?: string
}

/** Renders nothing if there are no problems. */
export function ProblemList({
  problems,
  label = 'Problems',
}: ProblemListProps): JSX.Element | null {
  const swarm = useSwarm()
  const [isExpanded, setIsExpanded] = useState(false)
  if (problems.length === 0) return null
  const shown = criticalFirst(problems).slice(0, isExpanded ? undefined : SHOWN_AT_FIRST)
  return (
    <section class="problems" aria-label={label}>
      <ul>
        {shown.map((problem) => (
          <ProblemItem
            key={`${problem.Kind} ${problem.SubjectID}`}
            problem={problem}
            href={subjectPath(problem, swarm)}
          />
        ))}
      </ul>
      {problems.length > SHOWN_AT_FIRST && (
        <button type="button" aria-expanded={isExpanded} onClick={() => setIsExpanded(!isExpanded)}>
          {isExpanded ? 'Show fewer' : `Show all ${problems.length}`}
        </button>
      )}
    </section>
  )
}

function subjectPath(
  { SubjectID: id, Kind, Site }: Problem,
  { nodes, services }: SwarmState,
): string | undefined {
  const service = services.get(id)
  if (service !== undefined) return pathOf('services', service.Name)
  if (nodes.has(id)) return pathOf('nodes', id)
  if (isSiteProblem({ Kind })) return Site === undefined ? '/nodes' : sitePath(Site)
  if (Kind === 'last-image-copy') return '/images'
  return id === 'managers' ? '/nodes' : undefined
}

interface ProblemItemProps {
  readonly problem: Problem
  readonly href: string | undefined
}

function ProblemItem({ problem, href }: ProblemItemProps): JSX.Element {
  const { Reason, Advice, Since } = problem
  const tone = problemTone(problem)
  const headline = problemHeadline(problem)
  return (
    <li class={`problem ${tone}`}>
      <Icon name={tone} />
      <div class="problem-title">
        <strong>{href === undefined ? headline : <Link href={href}>{headline}</Link>}</strong>
        {Since !== undefined && (
          <span class="muted">
            began <Ago time={Since} />
          </span>
        )}
      </div>
      {(Reason !== '' || Advice !== '') && (
        <dl>
          {Reason !== '' && <dt>Cause</dt>}
          {Reason !== '' && <dd>{Reason}</dd>}
          {Advice !== '' && <dt>{needsAttention(problem) ? 'Fix' : 'Tip'}</dt>}
          {Advice !== '' && (
            <dd>
              {adviceParts(Advice).map((part, index) =>
                index % 2 === 0 ? part : <AdvisedCommand text={part} advice={Advice} />,
              )}
            </dd>
          )}
        </dl>
      )}
    </li>
  )
}

interface AdvisedCommandProps {
  readonly text: string
  readonly advice: string
}

/** A command that only shows something also links to the view that shows the same. */
function AdvisedCommand({ text, advice }: AdvisedCommandProps): JSX.Element {
  const here = useCommandHere(text)
  // Advice may be to run the command on a node, which does not have the user's contexts.
  const code = <code>{/\b(?:on|there)\b/.test(advice) ? text : here}</code>
  const [, command, name] =
    /^skein (explain|logs|service ps)(?: --no-trunc)? ([\w.-]+)$/.exec(text) ?? []
  if (name === undefined) return code
  const query = command === 'service ps' ? '' : `?tab=${command}`
  return <Link href={pathOf('services', name) + query}>{code}</Link>
}
