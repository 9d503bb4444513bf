/** The views and their paths. `*` matches one segment, which the view receives decoded. */
import type { ComponentType } from 'preact'
import { Images } from './views/images/images.tsx'
import { Mesh } from './views/mesh/mesh.tsx'
import { NodeList } from './views/nodes/node-list.tsx'
import { NodePage } from './views/nodes/node-page.tsx'
import { Overview } from './views/overview/overview.tsx'
import { ServiceList } from './views/service/service-list.tsx'
import { ServiceView } from './views/service/service-view.tsx'
import { TaskView } from './views/task/task-view.tsx'
import { DeployStack } from './views/stacks/deploy-stack.tsx'
import { StackList } from './views/stacks/stack-list.tsx'
import { StackPage } from './views/stacks/stack-page.tsx'
import { DEPLOY_PATH } from './views/stacks/stacks.ts'
import { Alerts } from './views/tables/alerts.tsx'
import { Audit } from './views/tables/audit.tsx'
import { Networks } from './views/tables/networks.tsx'
import { Configs, Secrets } from './views/tables/secrets.tsx'
import { Timeline } from './views/timeline/timeline.tsx'
import { Volumes } from './views/volumes/volumes.tsx'

export type View = ComponentType<{ readonly name: string }>

/** The first match wins. */
export const PAGES: readonly (readonly [pattern: string, view: View])[] = [
  ['/', Overview],
  ['/timeline', Timeline],

  // Services and tasks
  ['/services', ServiceList],
  ['/services/*', ServiceView],
  ['/tasks/*', TaskView],

  // Nodes and images
  ['/nodes', NodeList],
  ['/nodes/*', NodePage],
  ['/mesh', Mesh],
  ['/images', Images],

  // Stacks and tables
  ['/stacks', StackList],
  [DEPLOY_PATH, DeployStack],
  ['/stacks/*', StackPage],
  ['/networks', Networks],
  ['/volumes', Volumes],
  ['/secrets', Secrets],
  ['/configs', Configs],
  ['/alerts', Alerts],
  ['/audit', Audit],
]
