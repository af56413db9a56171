/** The fields of the requests that plan and start a release. */
import { fieldsUnder, type Field, type FieldLine } from '../../shared/api-types/field.ts'

const FILE: readonly FieldLine[] = [
  ['Name', 'text', 'name of its first version'],
  ['External', 'flag', 'it must exist, and is never changed'],
  ['Labels', 'labels', 'labels'],
  ['Data', 'text', 'base64; without it, the current data is kept'],
  ['Templating', 'any', 'as for a new secret or config'],
  ['Driver', 'any', 'as for a new secret'],
]

const CHECKS = { test: 'test/unit/api/data-checks.test.ts' }

export const RELEASE_FIELDS: readonly Field[] = [
  ...fieldsUnder('', [
    ['Services', 'objects', "the stack's services"],
    ['Services[].Spec', 'any', 'the body of `POST /services/create`; it names secrets and configs without ids'],
    ['Services[].DependsOn', 'objects', 'what the service waits for'],
    ['Services[].DependsOn[].Service', 'text', 'name of another service'],
    ['Services[].DependsOn[].Condition', 'text', "`in-order`, or one of Compose's conditions"],
    ['Services[].DependsOn[].Required', 'flag', 'the release fails if the condition cannot be fulfilled'],
    ['Services[].PreStart', 'any', 'specs of jobs that run before the service gets new tasks'],
    ['Services[].Build', 'any', 'how the cluster builds its image'],
    ['Services[].Shipped', 'any', 'files of the project that its tasks get'],
    ['Networks', 'objects', 'the networks that the services use'],
    ['Networks[].Name', 'text', 'its name'],
    ['Networks[].External', 'flag', 'it must exist, and is never changed'],
    ['Networks[].Request', 'any', 'the body of `POST /networks/create`'],
    ['Secrets', 'objects', 'a changed one becomes a new version'],
  ]),
  ...fieldsUnder('Secrets[]', FILE),
  ...fieldsUnder('', [['Configs', 'objects', 'as `Secrets`']]),
  ...fieldsUnder('Configs[]', FILE),
  ...fieldsUnder('', [
    ['Sources', 'objects', 'the Compose files, which are kept for people'],
    ['Sources[].Name', 'text', 'its path'],
    ['Sources[].Text', 'text', 'its text'],
    ['Commit', 'text', 'shown in the history'],
    ['Prune', 'flag', 'removes the services, networks, secrets and configs that the request lacks'],
    ['ResolveImage', 'text', 'when a tag is looked up: `always`, `changed` or `never`'],
    ['RegistryAuth', 'labels', 'the header X-Registry-Auth for each image'],
    [
      'DataFrom',
      'text',
      'a stack from which the volumes of a new stack are filled',
      { test: 'test/e2e/data-from.test.ts' },
    ],
    ['DataChecks', 'objects', 'what must be true of the nodes; the release is refused otherwise', CHECKS],
    [
      'DataChecks[].Kind',
      'text',
      '`volume`: a node has this volume; `no-files`: no node has files at this path',
      CHECKS,
    ],
    ['DataChecks[].Name', 'text', 'the volume or the path', CHECKS],
    ['DataChecks[].Place', 'text', 'the start of the refusal', CHECKS],
    ['RollbackTo', 'integer', 'instead of all these: an earlier release, or 0 for the last one that differs'],
    ['OlderDatabases', 'flag', 'a rollback also gives databases their older images'],
    ['Confirmed', 'texts', "ids of the plan's questions to which the user has said yes"],
    ['PlanDigest', 'text', 'the release is refused if its plan has another digest'],
    ['TimeoutMs', 'integer', 'the release fails after this time; default 30 minutes'],
  ]),
]
