/**
 * `GET /skein/mesh` and `GET /skein/nodes/{id}/storage`, Skein extensions: the links of all nodes,
 * and one node's disk, images and transfers. A worker reports only on itself.
 */
import { SwarmError } from '../../base/errors.ts'
import { byName } from '../../base/wording.ts'
import type { StoreView } from '../../store/view.ts'
import { json, type JsonReply } from '../../http/reply.ts'
import { parameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { NOT_IN_SWARM_TEXT } from '../../http/status.ts'
import { shortName } from '../images/image-json.ts'
import type { ApiComponents } from '../components.ts'
import { StatsScope, type NodeResponse } from '../stats/stats-scope.ts'
import { meshLinks } from './mesh-links.ts'
import type { Aged, NodeSurvey, StorageReading } from '../../monitoring/survey/interfaces.ts'
import type { MeshReport, NodeStorage, StorageReport } from './survey-json.ts'

export function surveyRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/mesh', 'read', (request) => mesh(components, request)),
    skeinRoute('GET /skein/nodes/{id}/storage', 'read', (request) => storage(components, request)),
  ]
}

async function mesh(
  components: ApiComponents,
  request: ApiRequest,
): Promise<JsonReply<MeshReport>> {
  const { store, survey } = await requireSurvey(components)
  const scope = new StatsScope(components, { ...request, query: new URLSearchParams() })
  const { responses, warnings } = await scope.query('all', ({ id }) => survey.links(id))
  return json({ Links: meshLinks(store, responses), Warnings: warnings })
}

async function storage(
  components: ApiComponents,
  request: ApiRequest,
): Promise<JsonReply<StorageReport>> {
  const { store, survey } = await requireSurvey(components)
  const query = new URLSearchParams({ node: parameter(request, 'id') })
  const scope = new StatsScope(components, { ...request, query })
  const { responses, warnings } = await scope.query('all', ({ id }) => survey.storage(id))
  const [response] = responses
  if (response === undefined) return json({ Warnings: warnings })
  const { images, imageCount } = response.value.reading
  const omission = `only the largest ${images.length} of ${imageCount} images are listed`
  return json({
    Storage: storageJson(store, response),
    Warnings: imageCount > images.length ? [omission] : [],
  })
}

function storageJson(
  store: StoreView,
  { node, value: { reading, ageMs } }: NodeResponse<Aged<StorageReading>>,
): NodeStorage {
  // A node records only the name under which it first fetched an image.
  const used = store.find('tasks', 'nodeId', node.id).map(({ spec }) => spec.ContainerSpec.Image)
  const namesOf = (digest: string): readonly string[] =>
    used
      .filter((image) => image.endsWith(`@${digest}`))
      .map((image) => shortName(image.replace(/@.*/s, '')))
  return {
    AgeMs: ageMs,
    DiskUsedBytes: reading.disk.usedBytes,
    DiskSizeBytes: reading.disk.sizeBytes,
    Images: reading.images.map(({ digest, tags, sizeBytes }) => ({
      Digest: digest,
      Tags: [...new Set([...tags, ...namesOf(digest)])].toSorted(byName),
      SizeBytes: sizeBytes,
    })),
    Transfers: reading.transfers.map(({ reference, doneBytes, totalBytes, nodeIds, registry }) => ({
      Image: reference,
      DoneBytes: Math.min(doneBytes, totalBytes),
      TotalBytes: totalBytes,
      Sources: [
        ...nodeIds.flatMap((id) => store.get('nodes', id)?.description.hostname ?? []),
        ...(registry ? [registry] : []),
      ],
    })),
  }
}

async function requireSurvey(
  components: ApiComponents,
): Promise<{ readonly store: StoreView; readonly survey: NodeSurvey }> {
  const store = components.context()?.store
  const survey = await components.survey()
  if (store !== undefined && survey !== undefined) return { store, survey }
  throw new SwarmError('NOT_SWARM_MEMBER', NOT_IN_SWARM_TEXT)
}
