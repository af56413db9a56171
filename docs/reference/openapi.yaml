# Written by "npm run generate" from src/shared/api-types/routes. Do not edit it by hand.
openapi: 3.1.0
info:
  title: Essaim
  version: 0.8.0
  description: >
    The routes that Essaim adds to the Docker Engine API. Call them on a manager:

        curl --unix-socket /run/essaim.sock http://essaim/status

    Clients of essaimd's socket are admins. On the port for users (2376), a client shows its certificate, and needs the
    route's role (`x-role`) or a higher one: viewer, deployer, admin.


    In a request's body, names are case-insensitive, and a field that is null counts as absent. Later versions may add
    fields to replies, and values to their enums.
servers:
  - url: https://{manager}:2376/v1.55
    variables:
      manager:
        default: localhost
security:
  - certificate: []
paths:
  /alerts:
    get:
      operationId: getAlerts
      tags:
        - alerts
      description: Lists the targets of alerts.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/AlertTarget"
        default:
          $ref: "#/components/responses/Error"
  /alerts/create:
    post:
      operationId: postAlertsCreate
      tags:
        - alerts
      description: Adds a target of alerts. If the cluster has this target already, returns that one.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/AlertCreateRequest"
      responses:
        "201":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/AlertTarget"
        default:
          $ref: "#/components/responses/Error"
  /alerts/{name}:
    delete:
      operationId: deleteAlertsByName
      tags:
        - alerts
      description: Removes a target of alerts.
      x-role: admin
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      responses:
        "204":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /alerts/{name}/plan:
    post:
      operationId: postAlertsByNamePlan
      tags:
        - alerts
      description: Checks a new or changed target, and returns it as it would be stored. Changes nothing.
      x-role: admin
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/AlertCreateRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/AlertPlan"
        default:
          $ref: "#/components/responses/Error"
  /alerts/{name}/test:
    post:
      operationId: postAlertsByNameTest
      tags:
        - alerts
      description: Sends a test message to a target.
      x-role: admin
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/AlertTestReply"
        default:
          $ref: "#/components/responses/Error"
  /alerts/{name}/update:
    post:
      operationId: postAlertsByNameUpdate
      tags:
        - alerts
      description: Replaces the settings of a target. Only a `URL` that is absent keeps its value.
      x-role: admin
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/AlertCreateRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/AlertTarget"
        default:
          $ref: "#/components/responses/Error"
  /api:
    get:
      operationId: getApi
      tags:
        - api
      description: Returns the settings of the API's port for users.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ApiStatus"
        default:
          $ref: "#/components/responses/Error"
  /api/disable:
    post:
      operationId: postApiDisable
      tags:
        - api
      description: Closes the port for users.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ApiStatus"
        default:
          $ref: "#/components/responses/Error"
  /api/enable:
    post:
      operationId: postApiEnable
      tags:
        - api
      description: Opens the port for users. A field that is absent keeps its value.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                Port:
                  description: The TCP port on every manager; 2376 at first.
                  type: integer
                  format: int64
                Names:
                  description: Further names and addresses in the managers' certificates.
                  type: array
                  items:
                    type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ApiStatus"
        default:
          $ref: "#/components/responses/Error"
  /audit:
    get:
      operationId: getAudit
      tags:
        - audit
      description: Returns the audit log.
      x-role: admin
      parameters:
        - name: since
          in: query
          description: Unix seconds, a time in RFC 3339, or a duration before now.
          schema:
            type: string
        - name: until
          in: query
          description: "As `since`. Default: now."
          schema:
            type: string
        - name: tail
          in: query
          description: The number of newest entries.
          schema:
            default: 100
            type: integer
            minimum: 1
            maximum: 10000
            format: int64
        - name: user
          in: query
          schema:
            type: array
            items:
              type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/AuditEntry"
        default:
          $ref: "#/components/responses/Error"
  /backups:
    get:
      operationId: getBackups
      tags:
        - backups
      description: Returns the settings, and the backups of each volume.
      x-role: deployer
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/BackupStatus"
        default:
          $ref: "#/components/responses/Error"
  /backups/cancel:
    post:
      operationId: postBackupsCancel
      tags:
        - backups
      description: Cancels the jobs that work on backups.
      x-role: admin
      parameters:
        - name: volume
          in: query
          description: "NAME, NAME@NODE or the id of a volume. Default: everything to which the command applies."
          schema:
            default: []
            type: array
            items:
              type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/BackupOutcome"
        default:
          $ref: "#/components/responses/Error"
  /backups/disable:
    post:
      operationId: postBackupsDisable
      tags:
        - backups
      description: Turns backups off, and keeps those that exist.
      x-role: admin
      responses:
        "200":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /backups/enable:
    post:
      operationId: postBackupsEnable
      tags:
        - backups
      description: Turns backups on, or changes their settings.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/BackupEnableRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/BackupEnableReply"
        default:
          $ref: "#/components/responses/Error"
  /backups/key:
    post:
      operationId: postBackupsKey
      tags:
        - backups
      description: Returns the recovery key.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: object
                properties:
                  RecoveryKey:
                    type: string
                required:
                  - RecoveryKey
        default:
          $ref: "#/components/responses/Error"
  /backups/plan:
    post:
      operationId: postBackupsPlan
      tags:
        - backups
      description: Checks settings and a changed target, and returns them as they would be stored. Changes nothing.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/BackupEnableRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/BackupPlan"
        default:
          $ref: "#/components/responses/Error"
  /backups/remove:
    post:
      operationId: postBackupsRemove
      tags:
        - backups
      description: Removes all backups of volumes, which must be named.
      x-role: admin
      parameters:
        - name: volume
          in: query
          description: "NAME, NAME@NODE or the id of a volume. Default: everything to which the command applies."
          schema:
            default: []
            type: array
            items:
              type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/BackupOutcome"
        default:
          $ref: "#/components/responses/Error"
  /backups/restore:
    post:
      operationId: postBackupsRestore
      tags:
        - backups
      description: Restores volumes.
      x-role: deployer
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/VolumeRestoreRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/RestoredVolume"
        default:
          $ref: "#/components/responses/Error"
  /backups/restore-cluster:
    post:
      operationId: postBackupsRestoreCluster
      tags:
        - backups
      description: Makes this node the first manager of a cluster that is restored from its backups.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/ClusterRestoreRequest"
      responses:
        "200":
          description: One JSON message per line. After a failure, the last one has the field `error`.
          content:
            application/json:
              x-itemSchema:
                $ref: "#/components/schemas/RecoveryMessage"
        default:
          $ref: "#/components/responses/Error"
  /backups/resume:
    post:
      operationId: postBackupsResume
      tags:
        - backups
      description: Lets a restored cluster start the automation that was paused, such as following git.
      x-role: admin
      responses:
        "200":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /backups/save:
    post:
      operationId: postBackupsSave
      tags:
        - backups
      description: Makes backups now.
      x-role: deployer
      parameters:
        - name: volume
          in: query
          description: "NAME, NAME@NODE or the id of a volume. Default: everything to which the command applies."
          schema:
            default: []
            type: array
            items:
              type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/BackupOutcome"
        default:
          $ref: "#/components/responses/Error"
  /backups/test:
    post:
      operationId: postBackupsTest
      tags:
        - backups
      description: Tests that backups can be restored.
      x-role: admin
      parameters:
        - name: volume
          in: query
          description: "NAME, NAME@NODE or the id of a volume. Default: everything to which the command applies."
          schema:
            default: []
            type: array
            items:
              type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/BackupOutcome"
        default:
          $ref: "#/components/responses/Error"
  /backups/verify:
    post:
      operationId: postBackupsVerify
      tags:
        - backups
      description: Reads backups to find corruption.
      x-role: admin
      parameters:
        - name: volume
          in: query
          description: "NAME, NAME@NODE or the id of a volume. Default: everything to which the command applies."
          schema:
            default: []
            type: array
            items:
              type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/BackupOutcome"
        default:
          $ref: "#/components/responses/Error"
  /containers/{id}/forward:
    post:
      operationId: postContainersByIdForward
      tags:
        - containers
      description: "Turns this connection into one to a TCP port of a container. Send `Connection: Upgrade` and `Upgrade: tcp`."
      x-role: deployer
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
        - name: port
          in: query
          required: true
          schema:
            type: integer
            minimum: 1
            maximum: 65535
            format: int64
      responses:
        "101":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /dashboard:
    get:
      operationId: getDashboard
      tags:
        - dashboard
      description: Says where the managers serve the dashboard.
      x-role: viewer
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/DashboardStatus"
        default:
          $ref: "#/components/responses/Error"
  /dashboard/disable:
    post:
      operationId: postDashboardDisable
      tags:
        - dashboard
      description: Stops serving the dashboard.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/DashboardStatus"
        default:
          $ref: "#/components/responses/Error"
  /dashboard/enable:
    post:
      operationId: postDashboardEnable
      tags:
        - dashboard
      description: Lets the managers serve the dashboard under a host name.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                Domain:
                  type: string
                  minLength: 1
              required:
                - Domain
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/DashboardStatus"
        default:
          $ref: "#/components/responses/Error"
  /dashboard/links:
    post:
      operationId: postDashboardLinks
      tags:
        - dashboard
      description: Creates a link that logs a user in. Only admins may name another user than themselves.
      x-role: viewer
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                User:
                  type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/DashboardLink"
        default:
          $ref: "#/components/responses/Error"
  /dashboard/sessions:
    get:
      operationId: getDashboardSessions
      tags:
        - dashboard
      description: Lists sessions and unused links. Only admins get those of other users.
      x-role: viewer
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/DashboardSession"
        default:
          $ref: "#/components/responses/Error"
  /dashboard/sessions/{id}:
    delete:
      operationId: deleteDashboardSessionsById
      tags:
        - dashboard
      description: Ends a session.
      x-role: viewer
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: object
                properties: {}
        default:
          $ref: "#/components/responses/Error"
  /history:
    get:
      operationId: getHistory
      tags:
        - history
      description: Returns what happened, without control characters. Every manager responds, even without a majority.
      x-role: viewer
      parameters:
        - name: since
          in: query
          description: "Unix seconds, a time in RFC 3339, or a duration before now. Default: a day before `until`."
          schema:
            type: string
        - name: until
          in: query
          description: "As `since`. Default: now."
          schema:
            type: string
        - name: tail
          in: query
          description: The number of newest entries.
          schema:
            default: 200
            type: integer
            minimum: 1
            maximum: 10000
            format: int64
        - name: level
          in: query
          description: The lowest level.
          schema:
            default: info
            type: string
            enum:
              - info
              - warning
              - error
        - name: service
          in: query
          description: Give at most one of `service`, `stack`, `node` and `name`. They take names, also of removed objects.
          schema:
            type: string
        - name: stack
          in: query
          schema:
            type: string
        - name: node
          in: query
          schema:
            type: string
        - name: name
          in: query
          description: Matches services, stacks, nodes and volumes.
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/History"
        default:
          $ref: "#/components/responses/Error"
  /http:
    get:
      operationId: getHttp
      tags:
        - http
      description: Returns the settings, the routes with their traffic, and the certificates.
      x-role: admin
      parameters:
        - name: probe
          in: query
          description: The manager also connects to each task, and counts only those that accept among `HealthyTasks`.
          schema:
            default: false
            type: boolean
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/HttpStatus"
        default:
          $ref: "#/components/responses/Error"
  /http/disable:
    post:
      operationId: postHttpDisable
      tags:
        - http
      description: Stops the proxies.
      x-role: admin
      responses:
        "200":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /http/enable:
    post:
      operationId: postHttpEnable
      tags:
        - http
      description: Starts the proxy on every node, or changes its settings.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/HttpEnableRequest"
      responses:
        "200":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /http/errors/{stack}:
    get:
      operationId: getHttpErrorsByStack
      tags:
        - http
      description: Returns the last failed and slow requests of a stack, without their clients, and with tokens masked.
      x-role: deployer
      parameters:
        - name: stack
          in: path
          required: true
          schema:
            type: string
        - name: tail
          in: query
          description: The number of newest requests.
          schema:
            default: 100
            type: integer
            minimum: 1
            maximum: 10000
            format: int64
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/AccessLogReply"
        default:
          $ref: "#/components/responses/Error"
  /http/import:
    post:
      operationId: postHttpImport
      tags:
        - http
      description: Imports Traefik's configuration.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/HttpImportRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/HttpImportReply"
        default:
          $ref: "#/components/responses/Error"
    get:
      operationId: getHttpImport
      tags:
        - http
      description: Lists what was imported.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/ImportedItem"
        default:
          $ref: "#/components/responses/Error"
    delete:
      operationId: deleteHttpImport
      tags:
        - http
      description: Removes imported items.
      x-role: admin
      parameters:
        - name: name
          in: query
          description: Such as `middleware/auth`.
          required: true
          schema:
            minItems: 1
            type: array
            items:
              type: string
      responses:
        "204":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /http/logs/{name}:
    get:
      operationId: getHttpLogsByName
      tags:
        - http
      description: Returns the last requests for a service, from all nodes.
      x-role: admin
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
        - name: tail
          in: query
          description: The number of newest requests.
          schema:
            default: 100
            type: integer
            minimum: 1
            maximum: 10000
            format: int64
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/AccessLogReply"
        default:
          $ref: "#/components/responses/Error"
  /http/plan:
    post:
      operationId: postHttpPlan
      tags:
        - http
      description: Checks settings, and returns them as `POST /http/enable` would store them. Changes nothing.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/HttpEnableRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/HttpSettingsJson"
        default:
          $ref: "#/components/responses/Error"
  /http/trace:
    get:
      operationId: getHttpTrace
      tags:
        - http
      description: Explains the way of a request through this node's proxy.
      x-role: deployer
      parameters:
        - name: url
          in: query
          description: With `http://` or `https://`.
          required: true
          schema:
            type: string
        - name: method
          in: query
          schema:
            default: GET
            type: string
        - name: client
          in: query
          description: An IP address. The default is one for documentation, and stands for a visitor from the internet.
          schema:
            default: 203.0.113.1
            type: string
        - name: header
          in: query
          description: "As `Name: value`."
          schema:
            default: []
            type: array
            items:
              type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/TraceStep"
        default:
          $ref: "#/components/responses/Error"
  /images/check:
    post:
      operationId: postImagesCheck
      tags:
        - images
      description: Checks the layers of this node's images, and repairs corrupt ones.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ImagesCheckReport"
        default:
          $ref: "#/components/responses/Error"
  /keys:
    get:
      operationId: getKeys
      tags:
        - keys
      description: Lists keys. Only admins get those of other users.
      x-role: viewer
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/UserKey"
        default:
          $ref: "#/components/responses/Error"
  /keys/create:
    post:
      operationId: postKeysCreate
      tags:
        - keys
      description: "Exchanges a link for a certificate. Send the link's code as `Authorization: Bearer CODE`."
      x-role: viewer
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/OwnKeyRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/UserCertificateReply"
        default:
          $ref: "#/components/responses/Error"
  /keys/passkeys/create:
    post:
      operationId: postKeysPasskeysCreate
      tags:
        - keys
      description: Adds the passkey that the browser has made.
      x-role: viewer
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/PasskeyRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: object
                properties: {}
        default:
          $ref: "#/components/responses/Error"
  /keys/passkeys/options:
    post:
      operationId: postKeysPasskeysOptions
      tags:
        - keys
      description: Returns WebAuthn's `PublicKeyCredentialCreationOptionsJSON`, with which a browser makes a passkey.
      x-role: viewer
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: object
                additionalProperties: {}
        default:
          $ref: "#/components/responses/Error"
  /keys/renew:
    post:
      operationId: postKeysRenew
      tags:
        - keys
      description: Renews the caller's key. The new key replaces the old one at its first use.
      x-role: viewer
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/OwnKeyRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/UserCertificateReply"
        default:
          $ref: "#/components/responses/Error"
  /keys/{id}:
    delete:
      operationId: deleteKeysById
      tags:
        - keys
      description: Removes a key, a passkey or a link.
      x-role: viewer
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
        - name: force
          in: query
          description: Also removes the keys that were made with it for other users, or that the caller uses now.
          schema:
            default: false
            type: boolean
        - name: keep-made
          in: query
          description: Keeps the keys and passkeys that were made with it. Only for admins.
          schema:
            default: false
            type: boolean
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/KeyRemoval"
        default:
          $ref: "#/components/responses/Error"
  /logs:
    get:
      operationId: getLogs
      tags:
        - logs
      description: Searches the logs on all nodes.
      x-role: viewer
      parameters:
        - name: service
          in: query
          description: Name or id, also of a removed service. Can be repeated.
          schema:
            type: array
            items:
              type: string
        - name: stack
          in: query
          description: Can be repeated.
          schema:
            type: array
            items:
              type: string
        - name: task
          in: query
          description: A task's id, or its beginning.
          schema:
            type: string
        - name: since
          in: query
          description: Seconds since the Unix epoch, a time in RFC 3339, or a duration before now.
          schema:
            type: string
        - name: until
          in: query
          description: As `since`. Lines of exactly this time are left out. Lines that were written together have the same time.
          schema:
            type: string
        - name: grep
          in: query
          description: A regular expression of JavaScript, which the text must match.
          schema:
            type: string
            maxLength: 1000
        - name: ignoreCase
          in: query
          schema:
            type: boolean
        - name: stream
          in: query
          description: "Default: both."
          schema:
            type: string
            enum:
              - stdout
              - stderr
        - name: tail
          in: query
          description: Returns only this many of the newest matching lines, of all tasks together.
          schema:
            type: integer
            minimum: 0
            maximum: 10000
            format: int64
        - name: follow
          in: query
          description: Continues with new lines. Not with `until`.
          schema:
            type: boolean
      responses:
        "200":
          description: One JSON message per line. After a failure, the last one has the field `error`.
          content:
            application/json:
              x-itemSchema:
                $ref: "#/components/schemas/LogSearchMessage"
        default:
          $ref: "#/components/responses/Error"
  /logs/services:
    get:
      operationId: getLogsServices
      tags:
        - logs
      description: Lists the services whose logs can be searched.
      x-role: viewer
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/LogServices"
        default:
          $ref: "#/components/responses/Error"
  /metrics:
    get:
      operationId: getMetrics
      tags:
        - metrics
      description: Returns the whole cluster in Prometheus's text format.
      x-role: viewer
      responses:
        "200":
          description: Success.
          content:
            text/plain; version=0.0.4; charset=utf-8:
              schema:
                type: string
                format: binary
        default:
          $ref: "#/components/responses/Error"
  /metrics/current:
    get:
      operationId: getMetricsCurrent
      tags:
        - metrics
      description: Returns what nodes and services use now.
      x-role: viewer
      parameters:
        - name: tasks
          in: query
          schema:
            default: false
            type: boolean
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/CurrentUsage"
        default:
          $ref: "#/components/responses/Error"
  /metrics/series:
    get:
      operationId: getMetricsSeries
      tags:
        - metrics
      description: Returns the course of metrics over time.
      x-role: viewer
      parameters:
        - name: by
          in: query
          description: The reply has one series for each object of this kind.
          schema:
            default: service
            type: string
            enum:
              - node
              - service
              - task
              - route
        - name: total
          in: query
          description: Adds the series up to one, with the name `total`.
          schema:
            type: boolean
        - name: service
          in: query
          description: Name or id. Not with `by=node`.
          schema:
            type: string
        - name: stack
          in: query
          description: Not with `by=node`.
          schema:
            type: string
        - name: node
          in: query
          description: Hostname or id. Only what was measured on this node counts.
          schema:
            type: string
        - name: since
          in: query
          description: "Unix seconds, RFC 3339, or a duration before now such as `24h`. Default: `1h`."
          schema:
            type: string
        - name: until
          in: query
          description: "Default: now."
          schema:
            type: string
        - name: points
          in: query
          description: The most values that a series may have.
          schema:
            default: 360
            type: integer
            minimum: 1
            maximum: 2000
            format: int64
        - name: metrics
          in: query
          description: "Names of metrics, such as `Cpu`, separated by commas. Default: all."
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/MetricsHistory"
        default:
          $ref: "#/components/responses/Error"
  /migration/programs:
    get:
      operationId: getMigrationPrograms
      tags:
        - migration
      description: Returns the programs of this node from which `essaim migrate` makes the image of its helpers.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/gzip:
              schema:
                type: string
                format: binary
        default:
          $ref: "#/components/responses/Error"
  /nodes/{id}/dependents:
    get:
      operationId: getNodesByIdDependents
      tags:
        - nodes
      description: Lists what depends on a node besides its tasks and volumes.
      x-role: admin
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/NodeDependent"
        default:
          $ref: "#/components/responses/Error"
  /nodes/{id}/forecast:
    get:
      operationId: getNodesByIdForecast
      tags:
        - nodes
      description: Says what a drain or a failure of a node would do, and changes nothing.
      x-role: admin
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
        - name: event
          in: query
          required: true
          schema:
            $ref: "#/components/schemas/NodeEvent"
        - name: with
          in: query
          description: Other nodes that are drained, or fail, at the same time.
          schema:
            type: array
            items:
              type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/NodeForecast"
        default:
          $ref: "#/components/responses/Error"
  /nodes/{id}/prune:
    post:
      operationId: postNodesByIdPrune
      tags:
        - nodes
      description: Deletes the automatic restore points and the archived logs of a node, unless they take hardly any space.
      x-role: admin
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: object
                properties:
                  SpaceReclaimed:
                    type: integer
                    format: int64
                required:
                  - SpaceReclaimed
        default:
          $ref: "#/components/responses/Error"
  /runs/{id}:
    delete:
      operationId: deleteRunsById
      tags:
        - runs
      description: Removes a run that has ended or was stopped, with its container.
      x-role: deployer
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      responses:
        "204":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /runs/{id}/start:
    post:
      operationId: postRunsByIdStart
      tags:
        - runs
      description: Starts the command of a run.
      x-role: deployer
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      responses:
        "204":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /runs/{id}/stop:
    post:
      operationId: postRunsByIdStop
      tags:
        - runs
      description: Stops a run, which then counts as failed. `t` replaces the grace period, in seconds.
      x-role: deployer
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
        - name: t
          in: query
          schema:
            type: integer
            minimum: 0
            maximum: 86400
            format: int64
      responses:
        "204":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /runs/{id}/wait:
    post:
      operationId: postRunsByIdWait
      tags:
        - runs
      description: Reports each change of a run, and its state every ten seconds. Closing the connection removes a run that
        has not started, or that uses earlier data. Any other run continues, and is listed for a day after its end.
      x-role: deployer
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: One JSON message per line. After a failure, the last one has the field `error`.
          content:
            application/json:
              x-itemSchema:
                $ref: "#/components/schemas/RunProgress"
        default:
          $ref: "#/components/responses/Error"
  /services/{id}/versions:
    get:
      operationId: getServicesByIdVersions
      tags:
        - services
      description: Lists a service's versions, oldest first. `POST /services/{id}/update?rollback=NUMBER` restores one.
      x-role: viewer
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/ServiceVersion"
        default:
          $ref: "#/components/responses/Error"
  /services/{id}/webhook:
    post:
      operationId: postServicesByIdWebhook
      tags:
        - services
      description: Returns the path at which the HTTP proxy of every node starts an image update of a service.
      x-role: deployer
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
        - name: rotate
          in: query
          description: Replaces the path's token.
          schema:
            default: false
            type: boolean
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: object
                properties:
                  Path:
                    type: string
                required:
                  - Path
        default:
          $ref: "#/components/responses/Error"
  /stack-settings:
    get:
      operationId: getStackSettings
      tags:
        - stack-settings
      description: Lists the repository and the containment of each stack, also before its first release. Previews are left out.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/StackSettingsJson"
        default:
          $ref: "#/components/responses/Error"
  /stacks:
    get:
      operationId: getStacks
      tags:
        - stacks
      description: Lists the newest release of each stack that has releases.
      x-role: viewer
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/NewestRelease"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}:
    get:
      operationId: getStacksByName
      tags:
        - stacks
      description: Returns the specs with which a stack runs.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackSpecs"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/containment:
    get:
      operationId: getStacksByNameContainment
      tags:
        - stacks
      description: Shows what separates the services of a stack from their nodes.
      x-role: viewer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackContainment"
        default:
          $ref: "#/components/responses/Error"
    post:
      operationId: postStacksByNameContainment
      tags:
        - stacks
      description: Turns containment on or off, also before the first deployment. Starts an update of the outdated services.
      x-role: admin
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                Contained:
                  type: boolean
              required:
                - Contained
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackContainment"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/export:
    post:
      operationId: postStacksByNameExport
      tags:
        - stacks
      description: Returns what a stack consists of, including the data of its secrets.
      x-role: admin
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackExport"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/export/image:
    post:
      operationId: postStacksByNameExportImage
      tags:
        - stacks
      description: Returns an image that a manager has, as an archive for `docker load`.
      x-role: admin
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                Image:
                  type: string
                Path:
                  description: Returns only this file or directory of the image instead, in a tar archive, under the name `content`.
                  type: string
              required:
                - Image
      responses:
        "200":
          description: Success.
          content:
            application/gzip:
              schema:
                type: string
                format: binary
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/export/volumes:
    post:
      operationId: postStacksByNameExportVolumes
      tags:
        - stacks
      description: Captures volumes of one node at one instant. Returns a tar archive with a directory `volume-NAME` for each.
      x-role: admin
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                IDs:
                  minItems: 1
                  type: array
                  items:
                    type: string
              required:
                - IDs
      responses:
        "200":
          description: Success.
          content:
            application/gzip:
              schema:
                type: string
                format: binary
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/files/{tree}:
    post:
      operationId: postStacksByNameFilesByTree
      tags:
        - stacks
      description: Takes one pack of a project's files. Repeat it until nothing is missing.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
        - name: tree
          in: path
          required: true
          schema:
            type: string
            pattern: ^sha256:[a-f0-9]{64}$
      requestBody:
        required: true
        content:
          application/octet-stream:
            schema:
              type: string
              format: binary
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/MissingFiles"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/git:
    get:
      operationId: getStacksByNameGit
      tags:
        - stacks
      description: Returns the repository that a stack follows. For a preview, it is that of its stack.
      x-role: viewer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackGit"
        default:
          $ref: "#/components/responses/Error"
    post:
      operationId: postStacksByNameGit
      tags:
        - stacks
      description: Lets a stack follow a repository, or changes how it does.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/StackGitUpdate"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackGit"
        default:
          $ref: "#/components/responses/Error"
    delete:
      operationId: deleteStacksByNameGit
      tags:
        - stacks
      description: Stops following, and removes the previews. For a preview, removes it until its next commit.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      responses:
        "204":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/git/plan:
    post:
      operationId: postStacksByNameGitPlan
      tags:
        - stacks
      description: Checks a change, and returns the settings as they would be stored. Changes nothing.
      x-role: admin
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/StackGitUpdate"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/GitPlan"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/pending/variables:
    get:
      operationId: getStacksByNamePendingVariables
      tags:
        - stacks
      description: Returns `Settings` if the stack's variables have new values for settings such as images and ports.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: object
                properties:
                  Settings:
                    $ref: "#/components/schemas/PendingSettings"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/plan:
    post:
      operationId: postStacksByNamePlan
      tags:
        - stacks
      description: Says what a release would do, and changes nothing.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/SentRelease"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ReleasePlan"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/pull:
    post:
      operationId: postStacksByNamePull
      tags:
        - stacks
      description: Records the newest version of each tag for the stack's next release. It changes no service.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/StackPullRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackPullReply"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/releases:
    post:
      operationId: postStacksByNameReleases
      tags:
        - stacks
      description: Starts a release or a rollback.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/SentRelease"
      responses:
        "201":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Release"
        default:
          $ref: "#/components/responses/Error"
    get:
      operationId: getStacksByNameReleases
      tags:
        - stacks
      description: Lists the releases of a stack, newest first.
      x-role: viewer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/Release"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/releases/{number}:
    get:
      operationId: getStacksByNameReleasesByNumber
      tags:
        - stacks
      description: Returns a release with its progress.
      x-role: viewer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
        - name: number
          in: path
          required: true
          schema:
            type: integer
            minimum: 0
            format: int64
        - name: watch
          in: query
          description: The client waits for the release's end. While its user repeats this every second, nothing replaces it.
          schema:
            type: boolean
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Release"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/releases/{number}/cancel:
    post:
      operationId: postStacksByNameReleasesByNumberCancel
      tags:
        - stacks
      description: Cancels a release that is in progress.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
        - name: number
          in: path
          required: true
          schema:
            type: integer
            minimum: 0
            format: int64
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Release"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/releases/{number}/content:
    get:
      operationId: getStacksByNameReleasesByNumberContent
      tags:
        - stacks
      description: Returns the files and specs of a release.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
        - name: number
          in: path
          required: true
          schema:
            type: integer
            minimum: 0
            format: int64
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ReleaseContent"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/releases/{number}/log:
    get:
      operationId: getStacksByNameReleasesByNumberLog
      tags:
        - stacks
      description: Returns the output of a release's builds so far. It shows Dockerfiles, which can contain passwords.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
        - name: number
          in: path
          required: true
          schema:
            type: integer
            minimum: 0
            format: int64
        - name: offset
          in: query
          description: The number of bytes to leave out.
          schema:
            default: 0
            type: integer
            minimum: 0
            format: int64
      responses:
        "200":
          description: Success.
          content:
            text/plain; charset=utf-8:
              schema:
                type: string
                format: binary
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/releases/{number}/replace:
    post:
      operationId: postStacksByNameReleasesByNumberReplace
      tags:
        - stacks
      description: Ends the user's own release without a rollback, so that another command can follow. It is refused if a
        client watches the release, which takes three seconds to find out. It does nothing while that has
        `Uninterruptible`.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
        - name: number
          in: path
          required: true
          schema:
            type: integer
            minimum: 0
            format: int64
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Release"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/restart:
    post:
      operationId: postStacksByNameRestart
      tags:
        - stacks
      description: "Records a stop and a start of the services, and of their dependents with `restart: true`."
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/StackActionRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackActionReply"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/retain:
    post:
      operationId: postStacksByNameRetain
      tags:
        - stacks
      description: Call this before you remove a stack's services. If it returns volumes, leave the stack's secrets and
        configs. The cluster then keeps them, and the values of the stack's env files, as long as such a volume can be
        restored.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: object
                properties:
                  Volumes:
                    type: array
                    items:
                      type: string
                required:
                  - Volumes
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/runs:
    post:
      operationId: postStacksByNameRuns
      tags:
        - stacks
      description: Prepares a container with the settings of a service. It is removed after a minute, unless a client waits
        for it or starts it.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/StackRunRequest"
      responses:
        "201":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/CreatedRun"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/start:
    post:
      operationId: postStacksByNameStart
      tags:
        - stacks
      description: Records a start of the services and of those that they depend on. They then start in the order of `depends_on`.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/StackActionRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackActionReply"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/state:
    get:
      operationId: getStacksByNameState
      tags:
        - stacks
      description: Shows how far each service has got with a stop or a start.
      x-role: viewer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackState"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/stop:
    post:
      operationId: postStacksByNameStop
      tags:
        - stacks
      description: Records a stop. The services then stop in the reverse order of `depends_on`, and stay stopped.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/StackActionRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackActionReply"
        default:
          $ref: "#/components/responses/Error"
  /stacks/{name}/variables:
    get:
      operationId: getStacksByNameVariables
      tags:
        - stacks
      description: Returns the variables of a stack, with their values.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackVariablesBody"
        default:
          $ref: "#/components/responses/Error"
    post:
      operationId: postStacksByNameVariables
      tags:
        - stacks
      description: Sets and removes variables of a stack.
      x-role: deployer
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/StackVariablesUpdate"
      responses:
        "204":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /status:
    get:
      operationId: getStatus
      tags:
        - status
      description: Says what is wrong with the cluster. Every manager responds, even without a majority.
      x-role: viewer
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ClusterStatus"
        default:
          $ref: "#/components/responses/Error"
  /swarm/maintenance:
    get:
      operationId: getSwarmMaintenance
      tags:
        - swarm
      description: Returns the current or last upgrade or reboot.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/MaintenanceStatus"
        default:
          $ref: "#/components/responses/Error"
  /swarm/maintenance/cancel:
    post:
      operationId: postSwarmMaintenanceCancel
      tags:
        - swarm
      description: Stops an upgrade or a reboot.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/MaintenanceStatus"
        default:
          $ref: "#/components/responses/Error"
  /swarm/maintenance/finish:
    post:
      operationId: postSwarmMaintenanceFinish
      tags:
        - swarm
      description: Ends the trial of an upgrade, and keeps the new version.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/MaintenanceStatus"
        default:
          $ref: "#/components/responses/Error"
  /swarm/maintenance/undo:
    post:
      operationId: postSwarmMaintenanceUndo
      tags:
        - swarm
      description: Gives all nodes their old packages again.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/MaintenanceStatus"
        default:
          $ref: "#/components/responses/Error"
  /swarm/packages:
    post:
      operationId: postSwarmPackages
      tags:
        - swarm
      description: Takes a package for an upgrade.
      x-role: admin
      requestBody:
        required: true
        content:
          application/octet-stream:
            schema:
              type: string
              format: binary
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/PackageFile"
        default:
          $ref: "#/components/responses/Error"
  /swarm/packages/{architecture}:
    get:
      operationId: getSwarmPackagesByArchitecture
      tags:
        - swarm
      description: Returns the package that a manager runs, for `amd64` or `arm64`.
      x-role: admin
      parameters:
        - name: architecture
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/vnd.debian.binary-package:
              schema:
                type: string
                format: binary
        default:
          $ref: "#/components/responses/Error"
  /swarm/probe:
    post:
      operationId: postSwarmProbe
      tags:
        - swarm
      description: Tries the ports of a machine that is about to join.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                Address:
                  type: string
                  description: Its IP address.
                Ports:
                  default: []
                  description: Such as `2377/tcp`. A UDP port gets datagrams, which only the machine can confirm.
                  type: array
                  items:
                    type: string
              required:
                - Address
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ProbeReply"
        default:
          $ref: "#/components/responses/Error"
  /swarm/reboot:
    post:
      operationId: postSwarmReboot
      tags:
        - swarm
      description: Starts to reboot nodes, one after another.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                Nodes:
                  description: Names or ids.
                  type: array
                  items:
                    type: string
                All:
                  description: All nodes, except drained ones that are off.
                  type: boolean
                IfNeeded:
                  description: Only nodes that have the file /run/reboot-required.
                  type: boolean
                DryRun:
                  description: Only returns the nodes and the interruptions.
                  type: boolean
                Timeout:
                  description: "The time for the tasks to leave a node, in nanoseconds. Default: 5 minutes."
                  type: integer
                  format: int64
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/RebootReply"
        default:
          $ref: "#/components/responses/Error"
  /swarm/restore:
    post:
      operationId: postSwarmRestore
      tags:
        - swarm
      description: Starts a cluster from the file of `POST /swarm/snapshot`, with the same header. Returns the node's id.
      x-role: admin
      parameters:
        - name: listenAddr
          in: query
          description: The three addresses are those of `POST /swarm/init`.
          schema:
            default: ""
            type: string
        - name: advertiseAddr
          in: query
          schema:
            default: ""
            type: string
        - name: dataPathAddr
          in: query
          schema:
            default: ""
            type: string
      requestBody:
        required: true
        content:
          application/octet-stream:
            schema:
              type: string
              format: binary
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: string
        default:
          $ref: "#/components/responses/Error"
  /swarm/snapshot:
    post:
      operationId: postSwarmSnapshot
      tags:
        - swarm
      description: Returns the cluster's state as an encrypted file. The header X-Essaim-Backup-Key has the key.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/octet-stream:
              schema:
                type: string
                format: binary
        default:
          $ref: "#/components/responses/Error"
  /swarm/upgrade:
    post:
      operationId: postSwarmUpgrade
      tags:
        - swarm
      description: Starts to upgrade all nodes.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                Files:
                  description: Responses of `POST /swarm/packages`. Without them, the packages come from the repository.
                  type: array
                  items:
                    $ref: "#/components/schemas/PackageFile"
                Repository:
                  description: "A signed apt repository, with its OpenPGP key in ASCII armor. Default: that of the cluster."
                  type: object
                  properties:
                    URL:
                      type: string
                    Key:
                      default: ""
                      type: string
                  required:
                    - URL
                Version:
                  description: "The version in the repository. Default: the newest."
                  type: string
                Trial:
                  description: Keeps the way back open until `POST /swarm/maintenance/finish`.
                  type: boolean
                Timeout:
                  description: "The time for one node, in nanoseconds. Default: 5 minutes."
                  type: integer
                  format: int64
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/MaintenanceStatus"
        default:
          $ref: "#/components/responses/Error"
  /swarm/volumes:
    get:
      operationId: getSwarmVolumes
      tags:
        - swarm
      description: Lists the volumes of all nodes.
      x-role: viewer
      parameters:
        - name: filters
          in: query
          content:
            application/json:
              schema:
                default: {}
                type: object
                additionalProperties:
                  type: array
                  items:
                    type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/SwarmVolume"
        default:
          $ref: "#/components/responses/Error"
  /swarm/volumes/{id}:
    get:
      operationId: getSwarmVolumesById
      tags:
        - swarm
      description: Returns a volume.
      x-role: viewer
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/SwarmVolume"
        default:
          $ref: "#/components/responses/Error"
    delete:
      operationId: deleteSwarmVolumesById
      tags:
        - swarm
      description: Removes a volume, and responds when its name is free.
      x-role: deployer
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
        - name: force
          in: query
          schema:
            default: false
            type: boolean
      responses:
        "204":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /swarm/volumes/{id}/failover:
    post:
      operationId: postSwarmVolumesByIdFailover
      tags:
        - swarm
      description: Tells a replica of a replicated volume to take over. The newest changes may be lost.
      x-role: admin
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
        - name: node
          in: query
          description: The hostname or id of the node that gets the volume.
          required: true
          schema:
            type: string
            minLength: 1
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/SwarmVolume"
        default:
          $ref: "#/components/responses/Error"
  /swarm/volumes/{id}/move:
    post:
      operationId: postSwarmVolumesByIdMove
      tags:
        - swarm
      description: Starts to move a volume to another node.
      x-role: admin
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
        - name: node
          in: query
          description: The hostname or id of the node that gets the volume.
          required: true
          schema:
            type: string
            minLength: 1
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/SwarmVolume"
        default:
          $ref: "#/components/responses/Error"
    delete:
      operationId: deleteSwarmVolumesByIdMove
      tags:
        - swarm
      description: Cancels a move.
      x-role: admin
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/SwarmVolume"
        default:
          $ref: "#/components/responses/Error"
  /swarm/volumes/{id}/update:
    post:
      operationId: postSwarmVolumesByIdUpdate
      tags:
        - swarm
      description: Changes the driver of a volume, or its options.
      x-role: admin
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/VolumeUpdate"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/SwarmVolume"
        default:
          $ref: "#/components/responses/Error"
  /system/probe:
    post:
      operationId: postSystemProbe
      tags:
        - system
      description: Unpacks a small image on this node, runs it on the default bridge, and removes both.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: object
                properties:
                  Error:
                    description: Why no container could start. Missing after a success.
                    type: string
                  UserNamespaceProblem:
                    description: "After a success: why stacks get no user namespaces on this node. Empty if they do."
                    type: string
        default:
          $ref: "#/components/responses/Error"
  /system/probe/programs:
    post:
      operationId: postSystemProbePrograms
      tags:
        - system
      description: Gives each of the host's programs a small job in its sandbox.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/ProgramJob"
        default:
          $ref: "#/components/responses/Error"
  /system/support-bundle:
    post:
      operationId: postSystemSupportBundle
      tags:
        - system
      description: Returns the versions, checks and logs of the nodes that respond, without secrets. It needs no majority.
      x-role: admin
      responses:
        "200":
          description: Success.
          content:
            text/plain:
              schema:
                type: string
                format: binary
        default:
          $ref: "#/components/responses/Error"
  /users:
    get:
      operationId: getUsers
      tags:
        - users
      description: Lists the users.
      x-role: admin
      parameters:
        - name: stacks
          in: query
          description: Lists the accounts of the stacks that have grants instead.
          schema:
            default: false
            type: boolean
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/UserJson"
        default:
          $ref: "#/components/responses/Error"
  /users/create:
    post:
      operationId: postUsersCreate
      tags:
        - users
      description: Creates a user.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/UserSpecJson"
      responses:
        "201":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/UserJson"
        default:
          $ref: "#/components/responses/Error"
  /users/links:
    post:
      operationId: postUsersLinks
      tags:
        - users
      description: Creates a link for `essaim login`.
      x-role: viewer
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/KeyLinkRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/KeyLink"
        default:
          $ref: "#/components/responses/Error"
  /users/{id}:
    get:
      operationId: getUsersById
      tags:
        - users
      description: Returns a user, or with `stack:NAME` the grants of a stack.
      x-role: admin
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/UserJson"
        default:
          $ref: "#/components/responses/Error"
    delete:
      operationId: deleteUsersById
      tags:
        - users
      description: Removes a user.
      x-role: admin
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
        - name: force
          in: query
          description: Also removes the keys that were made with it for other users, or that the caller uses now.
          schema:
            default: false
            type: boolean
        - name: keep-made
          in: query
          description: Keeps the keys and passkeys that were made with it. Only for admins.
          schema:
            default: false
            type: boolean
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/UserRemoval"
        default:
          $ref: "#/components/responses/Error"
  /users/{id}/certificate:
    post:
      operationId: postUsersByIdCertificate
      tags:
        - users
      description: Issues a certificate for a user's key.
      x-role: admin
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/UserCertificateRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/UserCertificateReply"
        default:
          $ref: "#/components/responses/Error"
  /users/{id}/plan:
    post:
      operationId: postUsersByIdPlan
      tags:
        - users
      description: Checks a spec. For a stack, `stack:NAME`, lists what exceeds its grants and has not stopped. Changes nothing.
      x-role: admin
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/UserSpecJson"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/Excess"
        default:
          $ref: "#/components/responses/Error"
  /users/{id}/update:
    post:
      operationId: postUsersByIdUpdate
      tags:
        - users
      description: Replaces the spec of a user.
      x-role: admin
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
        - name: version
          in: query
          description: The `Version.Index` that the client has read.
          required: true
          schema:
            type: integer
            minimum: 0
            format: int64
        - name: reviewed
          in: query
          description: Grants that the admin has named, such as `Volumes=media`. The status no longer asks for their review.
          schema:
            type: array
            items:
              type: string
        - name: stop
          in: query
          description: Needed to take a grant from a stack while anything exceeds the new grants. That is then stopped.
          schema:
            type: boolean
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/UserSpecJson"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/UserJson"
        default:
          $ref: "#/components/responses/Error"
  /volume-history:
    get:
      operationId: getVolumeHistory
      tags:
        - volume-history
      description: Lists the restore points and backups of a volume, which may have been removed.
      x-role: deployer
      parameters:
        - name: volume
          in: query
          description: NAME, NAME@NODE or an id. Without it, the removed volumes that can be restored are listed.
          schema:
            default: ""
            type: string
        - name: check
          in: query
          description: Also asks the backup target whether it has the listed backups. This can take 15 s.
          schema:
            default: false
            type: boolean
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/VolumeHistory"
        default:
          $ref: "#/components/responses/Error"
  /volume-history/losses:
    get:
      operationId: getVolumeHistoryLosses
      tags:
        - volume-history
      description: Says for each volume how much would be lost now.
      x-role: viewer
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/VolumeLoss"
        default:
          $ref: "#/components/responses/Error"
  /volume-history/points:
    post:
      operationId: postVolumeHistoryPoints
      tags:
        - volume-history
      description: Makes a restore point that does not expire.
      x-role: deployer
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/ManualPointRequest"
      responses:
        "201":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ManualPoint"
        default:
          $ref: "#/components/responses/Error"
  /volume-history/points/{id}:
    delete:
      operationId: deleteVolumeHistoryPointsById
      tags:
        - volume-history
      description: Deletes a restore point that does not expire.
      x-role: deployer
      parameters:
        - name: id
          in: path
          required: true
          schema:
            type: string
      responses:
        "204":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /volume-history/prune:
    post:
      operationId: postVolumeHistoryPrune
      tags:
        - volume-history
      description: Like `POST /volumes/prune`, but also deletes the data and the restore points that this node would keep.
      x-role: admin
      parameters:
        - name: filters
          in: query
          content:
            application/json:
              schema:
                default: {}
                type: object
                additionalProperties:
                  type: array
                  items:
                    type: string
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: object
                properties:
                  VolumesDeleted:
                    type: array
                    items:
                      type: string
                  SpaceReclaimed:
                    type: integer
                    format: int64
                required:
                  - VolumesDeleted
                  - SpaceReclaimed
        default:
          $ref: "#/components/responses/Error"
  /volume-history/purge:
    post:
      operationId: postVolumeHistoryPurge
      tags:
        - volume-history
      description: Removes a volume, and deletes its data and its restore points. Backups stay. A worker deletes only its own.
      x-role: admin
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                Volume:
                  type: string
                  description: NAME, NAME@NODE or the id of a volume. A volume that was removed earlier needs the id of its entry.
                Force:
                  type: boolean
              required:
                - Volume
              additionalProperties: false
      responses:
        "204":
          description: Success, without a body.
        default:
          $ref: "#/components/responses/Error"
  /volume-history/restore:
    post:
      operationId: postVolumeHistoryRestore
      tags:
        - volume-history
      description: Restores all of these volumes or none. The reply has the order of the request.
      x-role: deployer
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/HistoryRestoreRequest"
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/RestoredEntry"
        default:
          $ref: "#/components/responses/Error"
  /volume-history/{volume}:
    delete:
      operationId: deleteVolumeHistoryByVolume
      tags:
        - volume-history
      description: Deletes the data and the restore points of a removed volume by its id, and returns them. Refuses a name.
      x-role: admin
      parameters:
        - name: volume
          in: path
          required: true
          schema:
            type: string
        - name: local
          in: query
          description: Deletes only what this node has. This also works without managers.
          schema:
            default: false
            type: boolean
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: "#/components/schemas/VolumeHistoryEntry"
        default:
          $ref: "#/components/responses/Error"
  /whoami:
    get:
      operationId: getWhoami
      tags:
        - whoami
      description: Returns the user who calls.
      x-role: viewer
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/OwnUser"
        default:
          $ref: "#/components/responses/Error"
components:
  securitySchemes:
    certificate:
      type: mutualTLS
  responses:
    Error:
      description: A refusal or a failure.
      content:
        application/json:
          schema:
            $ref: "#/components/schemas/Error"
  schemas:
    AccessLogReply:
      type: object
      properties:
        Entries:
          type: array
          items:
            type: object
            properties:
              Time:
                type: string
                format: date-time
                description: When the request ended, in RFC 3339.
              Client:
                type: string
              Method:
                type: string
              URL:
                type: string
                description: Without the query.
              Status:
                type: integer
                format: int64
              Bytes:
                type: integer
                format: int64
              DurationMs:
                type: number
              Router:
                type: string
              Task:
                type: string
                description: "`address:port`, or '' if the proxy has responded by itself."
              Node:
                type: string
            required:
              - Time
              - Client
              - Method
              - URL
              - Status
              - Bytes
              - DurationMs
              - Router
              - Task
              - Node
        Warnings:
          type: array
          items:
            type: string
          description: Nodes that could not be asked.
      required:
        - Entries
        - Warnings
    AdditionalContext:
      anyOf:
        - $ref: "#/components/schemas/UploadedContext"
        - type: object
          properties:
            Image:
              type: string
          required:
            - Image
          additionalProperties: false
        - type: object
          properties:
            Base:
              type: string
          required:
            - Base
          additionalProperties: false
      description: Files, the name of an image, or the `Name` of one of the build's `Bases`.
    AlertCreateRequest:
      type: object
      properties:
        URL:
          description: "`https://…`, `http://…`, or `smtp[s]://user:password@host:port`."
          type: string
        Name:
          description: "Default: the format, with a number if that name is taken."
          type: string
        Format:
          description: "json, slack, discord, ntfy, email or heartbeat. Default: by the URL."
          type: string
        To:
          description: Only for e-mail.
          type: array
          items:
            type: string
        From:
          description: "Only for e-mail. Default: the first recipient."
          type: string
        CA:
          description: The PEM of an authority that is trusted for this target, in addition to the public ones.
          type: string
        Stacks:
          description: "Only what affects these stacks, which need not exist yet. Default: everything."
          type: array
          items:
            type: string
        Severity:
          description: "The lowest severity of problems. Default: `warning`. With `none`, the target gets only releases."
          type: string
          enum:
            - warning
            - critical
            - none
        Releases:
          description: The target also gets each completed release and rollback.
          type: boolean
    AlertPlan:
      type: object
      properties:
        Name:
          type: string
        Format:
          type: string
          enum:
            - json
            - slack
            - discord
            - ntfy
            - email
            - heartbeat
        URL:
          type: string
          description: "Only scheme, host and port: the rest of a webhook's URL is its password."
        To:
          type: array
          items:
            type: string
        From:
          type: string
        CA:
          type: string
        Stacks:
          description: "Only what affects these stacks, which need not exist yet. Default: everything."
          type: array
          items:
            type: string
        Severity:
          description: "The lowest severity of problems. Default: `warning`. With `none`, the target gets only releases."
          type: string
          enum:
            - warning
            - critical
            - none
        Releases:
          description: The target also gets each completed release and rollback.
          type: boolean
        Error:
          type: string
          description: Why the last message did not arrive, or ''.
        ChangesURL:
          type: boolean
        Duplicates:
          type: array
          items:
            type: string
          description: The names of the other targets that get the same messages at the same address.
      required:
        - Name
        - Format
        - URL
        - To
        - Error
        - ChangesURL
        - Duplicates
    AlertTarget:
      type: object
      properties:
        Name:
          type: string
        Format:
          type: string
          enum:
            - json
            - slack
            - discord
            - ntfy
            - email
            - heartbeat
        URL:
          type: string
          description: "Only scheme, host and port: the rest of a webhook's URL is its password."
        To:
          type: array
          items:
            type: string
        From:
          type: string
        CA:
          type: string
        Stacks:
          description: "Only what affects these stacks, which need not exist yet. Default: everything."
          type: array
          items:
            type: string
        Severity:
          description: "The lowest severity of problems. Default: `warning`. With `none`, the target gets only releases."
          type: string
          enum:
            - warning
            - critical
            - none
        Releases:
          description: The target also gets each completed release and rollback.
          type: boolean
        Error:
          type: string
          description: Why the last message did not arrive, or ''.
      required:
        - Name
        - Format
        - URL
        - To
        - Error
    AlertTestReply:
      type: object
      properties:
        Error:
          type: string
          description: "'' if the target has accepted the message."
      required:
        - Error
    ApiStatus:
      type: object
      properties:
        Enabled:
          type: boolean
        Port:
          type: integer
          format: int64
        Names:
          type: array
          items:
            type: string
        Problem:
          type: string
          description: Why this manager does not serve the API although it is enabled, or ''.
      required:
        - Enabled
        - Port
        - Names
        - Problem
    AuditEntry:
      type: object
      properties:
        Time:
          type: string
          format: date-time
        User:
          type: string
        Address:
          type: string
        Credential:
          type: string
          description: "`key` with the start of the certificate's fingerprint, or `session` with its id. '' for the local socket."
        Node:
          type: string
          description: Hostname of the manager that got the request.
        Action:
          type: string
          description: Such as `service update`, `container exec` or `login`.
        Object:
          type: string
        Result:
          type: string
          enum:
            - ok
            - refused
            - failed
            - unknown
          description: "`unknown` if the client has left before the response."
        Detail:
          type: string
          description: "Such as the image, and the permissions that were granted or revoked: `+host-folder /etc, -port 80`."
      required:
        - Time
        - User
        - Address
        - Credential
        - Node
        - Action
        - Object
        - Result
        - Detail
    BackupActivity:
      type: object
      properties:
        Kind:
          type: string
          enum:
            - save
            - prune
            - verify
            - test
            - restore
        Running:
          type: boolean
          description: False while it waits for other jobs.
        Since:
          type: string
          format: date-time
        Bytes:
          type: integer
          description: Transferred so far, after compression and deduplication. 0 if unknown.
          format: int64
      required:
        - Kind
        - Running
        - Since
        - Bytes
    BackupEnableReply:
      type: object
      properties:
        RecoveryKey:
          description: Only the first time.
          type: string
        HostKey:
          description: The keys of an SFTP server that were accepted without a check.
          type: string
        FormerURL:
          description: The target whose backups are no longer listed.
          type: string
    BackupEnableRequest:
      type: object
      properties:
        URL:
          description: "The target: `s3:…`, `sftp:…`, `rest:…` or a directory."
          type: string
        User:
          description: The user of a REST server, or the access key for S3.
          type: string
        Password:
          description: The password, or the secret key for S3.
          type: string
        SSHKey:
          description: The private key for SFTP.
          type: string
        HostKey:
          description: "The public key of the SFTP server. Default: the one that it shows."
          type: string
        Region:
          description: The region of the S3 bucket.
          type: string
        CA:
          description: The certificate authority of the target's HTTPS server, as PEM.
          type: string
        Schedule:
          description: A cron expression; `0 3 * * *` at first.
          type: string
        Keep:
          description: The retention; `last=3,daily=7,weekly=4,monthly=6` at first.
          type: string
        Tests:
          description: "`weekly` or `off`."
          type: string
        TakeOver:
          description: Lets a restored cluster write to the target.
          type: boolean
      description: A field that is absent keeps its value.
    BackupEntry:
      type: object
      properties:
        ID:
          type: string
        Time:
          type: string
          format: date-time
        Size:
          type: integer
          format: int64
        Content:
          type: string
          description: '"files", "dump", "state", or the name of an image.'
      required:
        - ID
        - Time
        - Size
        - Content
    BackupOutcome:
      type: object
      properties:
        Name:
          type: string
        Node:
          type: string
        Error:
          type: string
          description: "'' after a success."
        TestKind:
          description: "After a test: see `RestoreTestResult.Kind`."
          type: string
        Warning:
          description: "After a backup: see `BackupSubject.Warning`."
          type: string
      required:
        - Name
        - Node
        - Error
    BackupPlan:
      type: object
      properties:
        URL:
          type: string
        Region:
          type: string
        CA:
          type: string
        HostKey:
          type: string
          description: One key in each line.
        Schedule:
          type: string
          description: "'' for the default, with which replicated volumes get more frequent backups."
        Keep:
          type: string
        Tests:
          type: string
          enum:
            - weekly
            - "off"
        Credentials:
          type: array
          items:
            type: string
          description: Which of `User`, `Password` and `SSHKey` have a value.
        ChangedCredentials:
          type: array
          items:
            type: string
      required:
        - URL
        - Region
        - CA
        - HostKey
        - Schedule
        - Keep
        - Tests
        - Credentials
        - ChangedCredentials
    BackupSettingsJson:
      type: object
      properties:
        URL:
          type: string
        Region:
          type: string
        CA:
          type: string
        HostKey:
          type: string
          description: One key in each line.
        Schedule:
          type: string
          description: "'' for the default, with which replicated volumes get more frequent backups."
        Keep:
          type: string
        Tests:
          type: string
          enum:
            - weekly
            - "off"
        Credentials:
          type: array
          items:
            type: string
          description: Which of `User`, `Password` and `SSHKey` have a value.
      required:
        - URL
        - Region
        - CA
        - HostKey
        - Schedule
        - Keep
        - Tests
        - Credentials
      description: What an admin has set, without credentials.
    BackupStatus:
      type: object
      properties:
        Enabled:
          type: boolean
        ReadOnly:
          type: boolean
        URL:
          type: string
        Schedule:
          type: string
        Keep:
          type: string
        Tests:
          type: string
          enum:
            - weekly
            - "off"
          description: How often the cluster tests its backups by itself.
        Items:
          type: array
          items:
            $ref: "#/components/schemas/BackupSubject"
        Warnings:
          type: array
          items:
            type: string
        Settings:
          description: Only for admins.
          $ref: "#/components/schemas/BackupSettingsJson"
      required:
        - Enabled
        - ReadOnly
        - URL
        - Schedule
        - Keep
        - Tests
        - Items
        - Warnings
    BackupSubject:
      type: object
      properties:
        Repository:
          type: string
          description: The directory at the target.
        VolumeID:
          type: string
          description: "'' unless it is a volume."
        Name:
          type: string
        Node:
          type: string
        State:
          type: string
          description: "`ok`, `off`, `waiting`, `overdue`, `failed`, `damaged`, `test-failed`, `incomplete`, `excluded`, `unused`
            or `removed`."
        Problem:
          type: string
        Next:
          anyOf:
            - type: string
              format: date-time
            - type: "null"
        Verified:
          anyOf:
            - type: string
              format: date-time
            - type: "null"
        Test:
          anyOf:
            - $ref: "#/components/schemas/RestoreTestResult"
            - type: "null"
          description: The last restore test that has come to a result.
        Job:
          anyOf:
            - $ref: "#/components/schemas/BackupActivity"
            - type: "null"
          description: What is being done with its backups now.
        Warning:
          type: string
          description: What a user should know about the newest backup, or ''.
        Backups:
          type: array
          items:
            $ref: "#/components/schemas/BackupEntry"
          description: The oldest first.
      required:
        - Repository
        - VolumeID
        - Name
        - Node
        - State
        - Problem
        - Next
        - Verified
        - Test
        - Job
        - Warning
        - Backups
      description: The cluster's state, its images, or a volume.
    BaseBuild:
      type: object
      properties:
        Context:
          type: string
          pattern: ^sha256:[a-f0-9]{64}$
          description: The digest of a tree of files that the client has uploaded for this stack. A plan needs no upload.
        Paths:
          description: The tree has only the files of these sources of the Dockerfile. A build that reads others fails.
          type: array
          items:
            type: string
        Contexts:
          description: Each replaces the image or stage of its name, in `FROM` and `--from`.
          type: object
          additionalProperties:
            $ref: "#/components/schemas/AdditionalContext"
        Dockerfile:
          type: string
          minLength: 1
          maxLength: 131072
          description: The text of the Dockerfile.
        Args:
          type: object
          additionalProperties:
            type: string
        Target:
          type: string
        Labels:
          type: object
          additionalProperties:
            type: string
        Secrets:
          description: "For `RUN --mount=type=secret,id=ID`: the data of each ID, in base64. The cluster forgets it after the
            build."
          type: object
          additionalProperties:
            type: string
            format: base64
            contentEncoding: base64
        ExtraHosts:
          description: As `host:address`.
          type: array
          items:
            type: string
        Network:
          type: string
          const: none
        ShmSize:
          description: In bytes.
          type: integer
          minimum: 0
          format: int64
        Platform:
          description: "Such as `linux/arm64`. Default: that of the nodes on which the service can run."
          type: string
          pattern: ^linux\/\w+(\/\w+)?$
        NoCache:
          type: boolean
        Pull:
          type: boolean
        Name:
          type: string
          maxLength: 128
          description: That of its service, which need not be in the release. A release builds each name once.
      required:
        - Context
        - Dockerfile
        - Name
      additionalProperties: false
    Cause:
      type: object
      properties:
        Code:
          type: string
        Facts:
          type: object
          additionalProperties: {}
      required:
        - Code
        - Facts
      description: What an error means, for programs. docs/reference/causes.md lists the codes and their facts. Later versions
        add codes.
    ClusterRestoreRequest:
      type: object
      properties:
        URL:
          description: "The target: `s3:…`, `sftp:…`, `rest:…` or a directory."
          type: string
        User:
          description: The user of a REST server, or the access key for S3.
          type: string
        Password:
          description: The password, or the secret key for S3.
          type: string
        SSHKey:
          description: The private key for SFTP.
          type: string
        HostKey:
          description: "The public key of the SFTP server. Default: the one that it shows."
          type: string
        Region:
          description: The region of the S3 bucket.
          type: string
        CA:
          description: The certificate authority of the target's HTTPS server, as PEM.
          type: string
        RecoveryKey:
          description: The key that enabling backups has returned.
          type: string
        At:
          description: The newest backups up to this time are used.
          type: string
        NoVolumes:
          description: Restores only the state and the images.
          type: boolean
        ListenAddr:
          description: The three addresses are those of `POST /swarm/init`.
          type: string
        AdvertiseAddr:
          type: string
        DataPathAddr:
          type: string
    ClusterStatus:
      type: object
      properties:
        Problems:
          type: array
          items:
            $ref: "#/components/schemas/Problem"
          description: Critical ones first.
        HasMajority:
          type: boolean
          description: False if this manager has no leader. Its facts may then be old.
        Nodes:
          type: integer
          format: int64
        Services:
          type: integer
          format: int64
        Maintenance:
          description: A sentence about the upgrade or reboot that is under way. Only for admins.
          type: string
        Drains:
          description: The drains that are under way. They are no problems, and cause no alerts. Only for admins.
          type: array
          items:
            $ref: "#/components/schemas/NodeDrain"
        Reminder:
          description: Sentences about a due reboot and an old build, which are no problems. Only for admins.
          type: string
        Stopped:
          description: The services that users have stopped, which are no problems either.
          type: array
          items:
            $ref: "#/components/schemas/StoppedService"
        NewerImages:
          description: Available updates. They are no problems, and cause no alerts.
          type: array
          items:
            $ref: "#/components/schemas/NewerImages"
      required:
        - Problems
        - HasMajority
        - Nodes
        - Services
      description: A viewer or deployer gets the problems of nodes and of its own stacks.
    CreatedRun:
      type: object
      properties:
        ID:
          type: string
        DataTime:
          description: "With `At` or `Point`: the time of the data."
          type: string
          format: date-time
        RunsServer:
          description: The container runs the service's database on that data, instead of `Cmd`. At `running`, start the command
            with an exec.
          type: boolean
      required:
        - ID
    CurrentUsage:
      type: object
      properties:
        LargestNode:
          $ref: "#/components/schemas/LargestNodeLoss"
        Nodes:
          type: array
          items:
            $ref: "#/components/schemas/NodeUsage"
        Services:
          type: array
          items:
            $ref: "#/components/schemas/ServiceUsage"
        Tasks:
          type: array
          items:
            $ref: "#/components/schemas/TaskUsage"
          description: The running tasks. Empty unless the query has `tasks=true`.
        Warnings:
          type: array
          items:
            type: string
          description: A sentence for each node that did not respond.
      required:
        - Nodes
        - Services
        - Tasks
        - Warnings
    DashboardLink:
      type: object
      properties:
        User:
          type: string
        URL:
          type: string
        Expires:
          type: string
          format: date-time
      required:
        - User
        - URL
        - Expires
    DashboardSession:
      type: object
      properties:
        ID:
          type: string
        User:
          type: string
        Started:
          type: boolean
          description: False for a link that nobody has opened yet.
        Created:
          type: string
          format: date-time
        Expires:
          type: string
          format: date-time
        Address:
          type: string
          description: The client's IP address at the login.
        Browser:
          type: string
          description: What the browser has claimed, such as `Firefox on Linux`.
        Current:
          type: boolean
          description: True for the session of this request.
      required:
        - ID
        - User
        - Started
        - Created
        - Expires
        - Address
        - Browser
        - Current
    DashboardStatus:
      type: object
      properties:
        URL:
          type: string
          description: Where the managers serve the dashboard, or '' if they do not.
        Warnings:
          type: array
          items:
            type: string
          description: What keeps browsers from reaching it, as sentences.
      required:
        - URL
        - Warnings
    DataCheck:
      type: object
      properties:
        Kind:
          type: string
          enum:
            - volume
            - no-files
          description: "`volume`: a node has this volume. `no-files`: no node has files at this path, for which a new volume
            stands."
        Name:
          type: string
        Place:
          default: ""
          description: The start of the refusal, such as a file and a line.
          type: string
      required:
        - Kind
        - Name
      description: What must be true of the nodes, or a service would start without data that its author expects.
    DomainCertificate:
      type: object
      properties:
        Domain:
          type: string
        State:
          type: string
          description: "`valid`, `expired` or `self-signed`."
        Source:
          type: string
          description: The authority's host, `secret NAME`, or ''.
        Expires:
          anyOf:
            - type: string
              format: date-time
            - type: "null"
        Reason:
          type: string
          description: Why the certificate is missing or not renewed, or ''.
        NextAttempt:
          anyOf:
            - type: string
              format: date-time
            - type: "null"
      required:
        - Domain
        - State
        - Source
        - Expires
        - Reason
        - NextAttempt
      description: The certificate that the nodes present for a name. Times are in RFC 3339.
    Error:
      type: object
      properties:
        message:
          type: string
      required:
        - message
    Excess:
      type: object
      properties:
        Kind:
          type: string
          enum:
            - service
            - task
            - run
          description: What a revocation does. A `service` is stopped. A `task` is replaced, because its service fits. A `run` is
            ended.
        Service:
          type: string
          description: The full name.
        Tasks:
          type: array
          items:
            type: string
          description: The names of the containers.
        Reason:
          type: string
        RemovesContainers:
          type: boolean
          description: The containers do not outlast the stop, so their files and anonymous volumes are lost.
        IsUnreachable:
          type: boolean
          description: All of its tasks that may still run are on nodes that are down.
      required:
        - Kind
        - Service
        - Tasks
        - Reason
        - RemovesContainers
        - IsUnreachable
    ExportedService:
      type: object
      properties:
        Name:
          type: string
        Spec:
          type: object
          additionalProperties: {}
          description: As the Engine API shows it.
        IsServer:
          type: boolean
          description: False for a job, a service that has finished, and a service that was deployed without replicas.
        NeverRestarts:
          description: 'Its file says `restart: "no"`, which `Spec` does not show.'
          type: boolean
        ContainerName:
          description: Its `container_name`, unless a deployer has chosen one that could belong to another stack.
          type: string
        DependsOn:
          type: array
          items:
            type: object
            properties:
              Service:
                type: string
              Healthy:
                type: boolean
              Restart:
                type: boolean
            required:
              - Service
              - Healthy
          description: From the running release. `Healthy` is true if it has waited for the other service's health check.
        Volumes:
          type: object
          additionalProperties:
            type: string
          description: The ids of the volumes of its first replica, by the targets of their mounts.
        LeftOut:
          type: array
          items:
            type: string
          description: Describes each place where it keeps data that cannot be exported, such as `the host directory /srv`.
      required:
        - Name
        - Spec
        - IsServer
        - DependsOn
        - Volumes
        - LeftOut
    FieldChange:
      type: object
      properties:
        Field:
          type: string
          description: Such as `Image`, `Resources.Limits.MemoryBytes` or `Env.DATABASE_URL`.
        Action:
          type: string
          enum:
            - added
            - changed
            - removed
        Old:
          description: Both are absent for fields that may hold a password, such as variables, labels and commands.
          type: string
        New:
          type: string
      required:
        - Field
        - Action
    FollowedBranch:
      type: object
      properties:
        Name:
          type: string
        Stack:
          type: string
          description: Empty while it has no preview.
        State:
          type: string
          enum:
            - running
            - complete
            - failed
            - refused
            - unchanged
            - pending
            - stopped
            - waiting
            - sleeping
            - removing
            - expired
          description: "`pending`: a commit waits for its turn. `stopped`: it waits until the stack's stopped services are
            started. `waiting`: the branch waits for a place among the previews."
        Commit:
          description: The last commit that was handled.
          type: string
        Subject:
          type: string
        HandledAt:
          type: string
          format: date-time
        Release:
          type: integer
          format: int64
        URL:
          type: string
        Error:
          description: Only for those who may deploy the stack, because they may quote its files.
          type: string
        Warnings:
          type: array
          items:
            type: string
      required:
        - Name
        - Stack
        - State
        - Warnings
    GitPlan:
      type: object
      properties:
        URL:
          type: string
          description: Without the branch.
        Branch:
          type: string
          description: Empty until the server has named its default branch. A tag is `refs/tags/NAME`.
        Files:
          type: array
          items:
            type: string
        AdminRights:
          type: boolean
        HasToken:
          type: boolean
        Registries:
          type: array
          items:
            type: string
          description: The domains for which it has a login.
        Previews:
          $ref: "#/components/schemas/PreviewOptions"
        HostKey:
          type: string
          description: The pinned key itself.
        CA:
          type: string
        WebURL:
          type: string
        ChangesToken:
          type: boolean
        ChangedRegistries:
          type: array
          items:
            type: string
          description: The domains whose login would change.
      required:
        - URL
        - Branch
        - Files
        - AdminRights
        - HasToken
        - Registries
        - HostKey
        - CA
        - WebURL
        - ChangesToken
        - ChangedRegistries
    GitSettings:
      type: object
      properties:
        URL:
          type: string
          description: Without the branch.
        Branch:
          type: string
          description: Empty until the server has named its default branch. A tag is `refs/tags/NAME`.
        Files:
          type: array
          items:
            type: string
        AdminRights:
          type: boolean
        HasToken:
          type: boolean
        Registries:
          type: array
          items:
            type: string
          description: The domains for which it has a login.
        Previews:
          $ref: "#/components/schemas/PreviewOptions"
        HostKey:
          type: string
          description: The pinned key itself.
        CA:
          type: string
        WebURL:
          type: string
      required:
        - URL
        - Branch
        - Files
        - AdminRights
        - HasToken
        - Registries
        - HostKey
        - CA
        - WebURL
      description: What has been set for a repository, without credentials.
    History:
      type: object
      properties:
        Entries:
          type: array
          items:
            $ref: "#/components/schemas/HistoryEntry"
          description: Ordered by `Time`.
        Truncated:
          type: boolean
          description: True if earlier entries or repetitions were left out. Ask for them with `until`.
      required:
        - Entries
        - Truncated
    HistoryEntry:
      type: object
      properties:
        Kind:
          $ref: "#/components/schemas/HistoryKind"
        Level:
          type: string
          enum:
            - info
            - warning
            - error
        Text:
          type: string
          description: 'One sentence, without a full stop: "anna updated shop_web to version 4".'
        Quote:
          description: The task's own error, which may quote its spec. Only deployers and admins get it, also at the end of `Text`.
          type: string
        Service:
          type: string
        Stack:
          type: string
        Volume:
          type: string
        Node:
          description: The hostname. For a move, that of the node which the task has left.
          type: string
        User:
          description: Absent for the cluster's own actions, and for clients of a manager's socket.
          type: string
        Task:
          description: The task's id.
          type: string
        Changes:
          type: array
          items:
            $ref: "#/components/schemas/FieldChange"
        Removed:
          description: The service was removed.
          type: boolean
        Logs:
          description: The last lines that a failed task has written.
          type: array
          items:
            type: string
        Time:
          type: string
          format: date-time
          description: When it first happened, in RFC 3339.
        LastTime:
          type: string
          format: date-time
        Count:
          type: integer
          format: int64
        Nodes:
          type: array
          items:
            type: string
          description: The hostnames of all repetitions.
      required:
        - Kind
        - Level
        - Text
        - Time
        - LastTime
        - Count
        - Nodes
      description: An event with its repetitions. `Node`, `Task` and `Logs` are those of the first one.
    HistoryKind:
      type: string
      enum:
        - deploy
        - update
        - rollback
        - scale
        - failure
        - exit
        - wait
        - move
        - node
        - volume
        - backup
        - certificate
        - problem
      description: Clients must accept kinds that they do not know.
    HistoryRestoreRequest:
      type: object
      properties:
        Volumes:
          description: NAME, NAME@NODE or the id of each volume. They are replaced together.
          type: array
          items:
            type: string
        At:
          description: The newest restore point or backup up to this time is used.
          type: string
        Keep:
          description: The other volumes of the same tasks that stay as they are. Each must be either here or in `Volumes`.
          type: array
          items:
            type: string
        As:
          description: The name of a new volume to restore into.
          type: string
        Node:
          description: The node that gets the data.
          type: string
        Stack:
          description: The stack that owns the new volume. By default, its name decides.
          type: string
        Points:
          description: "Instead of `At`: the ids of entries of the history. One for each volume, or one for all."
          type: array
          items:
            type: string
        OnlyBackups:
          description: Ignores restore points.
          type: boolean
        DryRun:
          description: Returns what would be restored, and changes nothing.
          type: boolean
      additionalProperties: false
    HttpEnableRequest:
      type: object
      properties:
        HttpPort:
          description: On every node; 80 at first.
          type: integer
          format: int64
        HttpsPort:
          description: On every node; 443 at first.
          type: integer
          format: int64
        TrustedProxies:
          description: Subnets of proxies whose X-Forwarded-* headers are kept, or `cloudflare`.
          type: array
          items:
            type: string
        ProxyProtocolFrom:
          description: Addresses of load balancers, which must begin each connection with a header of the PROXY protocol.
          type: array
          items:
            type: string
        RedirectToHttps:
          description: Redirects plain requests for hosts that have a certificate; true at first.
          type: boolean
        Email:
          description: The contact address for the certificate authority.
          type: string
        AcmeDirectory:
          description: The URL of the authority's directory; empty for Let's Encrypt.
          type: string
        AcmeCA:
          description: Further roots for the authority and the DNS webhook, as PEM.
          type: string
        EabKeyID:
          description: The key id of the external account binding.
          type: string
        EabSecret:
          description: The name of the secret with that key.
          type: string
        Challenge:
          description: "`http` or `dns`."
          type: string
        DnsProvider:
          description: A plugin of acme.sh such as `dns_cf`, `rfc2136://host`, the URL of a webhook, or the path of a command.
          type: string
        DnsSecret:
          description: The name of the secret with the provider's credentials.
          type: string
        DnsResolver:
          description: The DNS server that is asked whether a record is visible.
          type: string
      description: Settings that are absent keep their value.
    HttpImportReply:
      type: object
      properties:
        Items:
          type: array
          items:
            $ref: "#/components/schemas/ImportedItem"
        Skipped:
          type: array
          items:
            type: string
          description: A sentence for each section that was left out.
      required:
        - Items
        - Skipped
    HttpImportRequest:
      type: object
      properties:
        Values:
          description: Traefik's configuration, with keys such as `http.routers.blog.rule`.
          type: object
          additionalProperties:
            type: string
    HttpRoute:
      type: object
      properties:
        RequestsPerSecond:
          type: number
        ErrorsPerSecond:
          type: number
          description: Responses with a status of 500 or more.
        ID:
          type: string
          description: "`<service>/<router>`"
        Rule:
          type: string
        Schemes:
          type: array
          items:
            type: string
        Domains:
          type: array
          items:
            type: string
          description: The names for which the route needs certificates.
        Service:
          type: string
        Stack:
          type: string
          description: The stack of the service or container that declares the route, or ''.
        Problem:
          type: string
          description: Why the route serves no requests, or ''.
        Loss:
          type: string
          description: Which hosts the route of a deployer has lost to other stacks, as the rest of a sentence, or ''.
        Tasks:
          type: integer
          format: int64
        HealthyTasks:
          type: integer
          format: int64
        P50Ms:
          description: Time until the task's response began. Null without requests.
          type:
            - number
            - "null"
        P99Ms:
          type:
            - number
            - "null"
      required:
        - RequestsPerSecond
        - ErrorsPerSecond
        - ID
        - Rule
        - Schemes
        - Domains
        - Service
        - Stack
        - Problem
        - Loss
        - Tasks
        - HealthyTasks
        - P50Ms
        - P99Ms
      description: A route with the traffic of all nodes.
    HttpSettingsJson:
      type: object
      properties:
        HttpPort:
          description: On every node; 80 at first.
          type: integer
          format: int64
        HttpsPort:
          description: On every node; 443 at first.
          type: integer
          format: int64
        TrustedProxies:
          description: Subnets of proxies whose X-Forwarded-* headers are kept, or `cloudflare`.
          type: array
          items:
            type: string
        ProxyProtocolFrom:
          description: Addresses of load balancers, which must begin each connection with a header of the PROXY protocol.
          type: array
          items:
            type: string
        RedirectToHttps:
          description: Redirects plain requests for hosts that have a certificate; true at first.
          type: boolean
        Email:
          description: The contact address for the certificate authority.
          type: string
        AcmeDirectory:
          description: The URL of the authority's directory; empty for Let's Encrypt.
          type: string
        AcmeCA:
          description: Further roots for the authority and the DNS webhook, as PEM.
          type: string
        EabKeyID:
          description: The key id of the external account binding.
          type: string
        EabSecret:
          description: The name of the secret with that key.
          type: string
        Challenge:
          description: "`http` or `dns`."
          type: string
        DnsProvider:
          description: A plugin of acme.sh such as `dns_cf`, `rfc2136://host`, the URL of a webhook, or the path of a command.
          type: string
        DnsSecret:
          description: The name of the secret with the provider's credentials.
          type: string
        DnsResolver:
          description: The DNS server that is asked whether a record is visible.
          type: string
      required:
        - HttpPort
        - HttpsPort
        - TrustedProxies
        - ProxyProtocolFrom
        - RedirectToHttps
        - Email
        - AcmeDirectory
        - AcmeCA
        - EabKeyID
        - EabSecret
        - Challenge
        - DnsProvider
        - DnsSecret
        - DnsResolver
    HttpStatus:
      type: object
      properties:
        HttpPort:
          description: On every node; 80 at first.
          type: integer
          format: int64
        HttpsPort:
          description: On every node; 443 at first.
          type: integer
          format: int64
        TrustedProxies:
          description: Subnets of proxies whose X-Forwarded-* headers are kept, or `cloudflare`.
          type: array
          items:
            type: string
        ProxyProtocolFrom:
          type: array
          items:
            type: string
        RedirectToHttps:
          description: Redirects plain requests for hosts that have a certificate; true at first.
          type: boolean
        Email:
          description: The contact address for the certificate authority.
          type: string
        AcmeDirectory:
          description: The URL of the authority's directory; empty for Let's Encrypt.
          type: string
        AcmeCA:
          description: Further roots for the authority and the DNS webhook, as PEM.
          type: string
        EabKeyID:
          description: The key id of the external account binding.
          type: string
        EabSecret:
          description: The name of the secret with that key.
          type: string
        Challenge:
          description: "`http` or `dns`."
          type: string
        DnsProvider:
          description: A plugin of acme.sh such as `dns_cf`, `rfc2136://host`, the URL of a webhook, or the path of a command.
          type: string
        DnsSecret:
          description: The name of the secret with the provider's credentials.
          type: string
        DnsResolver:
          description: The DNS server that is asked whether a record is visible.
          type: string
        Enabled:
          type: boolean
        Nodes:
          type: array
          items:
            type: object
            properties:
              ID:
                type: string
              Hostname:
                type: string
              Problem:
                type: string
            required:
              - ID
              - Hostname
              - Problem
        Routes:
          type: array
          items:
            $ref: "#/components/schemas/HttpRoute"
        Certificates:
          type: array
          items:
            $ref: "#/components/schemas/DomainCertificate"
        Warnings:
          type: array
          items:
            type: string
          description: The problems of `GET /status` that concern proxies, routes and certificates, and then mistakes in labels.
      required:
        - HttpPort
        - HttpsPort
        - TrustedProxies
        - ProxyProtocolFrom
        - RedirectToHttps
        - Email
        - AcmeDirectory
        - AcmeCA
        - EabKeyID
        - EabSecret
        - Challenge
        - DnsProvider
        - DnsSecret
        - DnsResolver
        - Enabled
        - Nodes
        - Routes
        - Certificates
        - Warnings
    ImagesCheckReport:
      type: object
      properties:
        Layers:
          type: integer
          description: Number of layers.
          format: int64
        Findings:
          type: array
          items:
            $ref: "#/components/schemas/LayerFinding"
      required:
        - Layers
        - Findings
    ImportedItem:
      type: object
      properties:
        Name:
          type: string
          description: Such as `middleware/auth`.
        Problem:
          type: string
          description: Why its routes refuse their requests, or ''.
        Warnings:
          type: array
          items:
            type: string
          description: What has no effect.
      required:
        - Name
        - Problem
        - Warnings
      description: A middleware, router or other part of Traefik's configuration. `GET /http/import` lists them.
    KeptEnvFiles:
      type: object
      properties:
        Defaults:
          type: array
          items:
            $ref: "#/components/schemas/VariableFile"
          description: The files for `${NAME}`.
        EnvFiles:
          type: array
          items:
            $ref: "#/components/schemas/VariableFile"
          description: The files of `env_file`.
      required:
        - Defaults
        - EnvFiles
      description: The lines of untracked env files that the running release uses. They stand in for a file that a client lacks.
    KeyLink:
      type: object
      properties:
        User:
          type: string
        Link:
          type: string
        Expires:
          type: string
          format: date-time
          description: Of the link.
        LastDate:
          type: string
          format: date-time
      required:
        - User
        - Link
        - Expires
        - LastDate
    KeyLinkRequest:
      type: object
      properties:
        User:
          description: "Default: the caller."
          type: string
        ValidSeconds:
          description: "The life of the key, and of each renewal. Default: 365 days."
          type: integer
          format: int64
        RenewableSeconds:
          description: "For how long the user may renew it. Default: two years."
          type: integer
          format: int64
      description: Only admins may name another user or a time.
    KeyRemoval:
      type: object
      properties:
        Removed:
          type: array
          items:
            type: string
          description: Such as "the key laptop of ana".
      required:
        - Removed
    LargestNodeLoss:
      type: object
      properties:
        Name:
          type: string
        OtherNodes:
          type: integer
          description: How many other nodes accept tasks.
          format: int64
        MissingMemory:
          type: number
          description: The bytes that the tasks without room would need; 0 if all fit.
      required:
        - Name
        - OtherNodes
        - MissingMemory
      description: Whether the other nodes have the memory for the tasks of the largest node, by their estimates.
    LayerFinding:
      type: object
      properties:
        Layer:
          type: string
          description: Chain id.
        State:
          type: string
          enum:
            - repaired
            - failed
        Detail:
          type: string
          description: The first difference, or why the check failed.
        Images:
          type: array
          items:
            type: string
          description: Names of the images that have the layer, or ids if none of them has a name.
        Containers:
          type: array
          items:
            type: string
          description: Ids of the running containers that see the corrupt files until they restart.
      required:
        - Layer
        - State
        - Detail
        - Images
        - Containers
      description: A layer that `POST /images/check` found corrupt, or could not check.
    LogLineJson:
      type: object
      properties:
        Time:
          type: string
          format: date-time
          description: RFC 3339 in UTC with nine decimal places, so that times can be compared as text. By the clock of the node.
        ServiceID:
          type: string
        Service:
          type: string
        TaskID:
          type: string
        Slot:
          type: integer
          description: 0 for a task of a global service.
          format: int64
        NodeID:
          type: string
        Node:
          type: string
          description: The node's hostname.
        Stream:
          type: string
          enum:
            - stdout
            - stderr
        Text:
          type: string
          description: Without the newline. It is hostile, and has the escape sequences that the container wrote.
      required:
        - Time
        - ServiceID
        - Service
        - TaskID
        - Slot
        - NodeID
        - Node
        - Stream
        - Text
    LogSearchMessage:
      type: object
      properties:
        Lines:
          type: array
          items:
            $ref: "#/components/schemas/LogLineJson"
        Missing:
          $ref: "#/components/schemas/MissingLogs"
        Searched:
          description: All stored lines have been sent. Without `follow`, this is the last message of a complete response.
          type: boolean
          const: true
      description: Has one of its fields. Lines come oldest first.
    LogServices:
      type: object
      properties:
        Services:
          type: array
          items:
            type: object
            properties:
              ID:
                type: string
              Name:
                type: string
              Stack:
                type: string
                description: "'' without a stack."
              Removed:
                type: boolean
                description: True if only its logs are left.
            required:
              - ID
              - Name
              - Stack
              - Removed
          description: Sorted by name.
        Missing:
          type: array
          items:
            $ref: "#/components/schemas/MissingLogs"
      required:
        - Services
        - Missing
    MaintenanceState:
      type: string
      enum:
        - preparing
        - running
        - trial
        - undoing
        - done
        - stopped
      description: "`preparing`: the nodes get the new package and save the old one. `trial`: all have the new one, and the
        user decides. `stopped`: it has failed or was cancelled. After an upgrade, all nodes then have their old
        packages."
    MaintenanceStatus:
      type: object
      properties:
        ID:
          type: string
        Kind:
          type: string
          enum:
            - upgrade
            - reboot
        State:
          $ref: "#/components/schemas/MaintenanceState"
        Nodes:
          type: array
          items:
            type: object
            properties:
              ID:
                type: string
              Hostname:
                type: string
              State:
                $ref: "#/components/schemas/MemberState"
            required:
              - ID
              - Hostname
              - State
        Message:
          type: string
          description: Says where it stands, or how it has ended.
        Error:
          type: string
          description: Why it has failed, or ''.
      required:
        - ID
        - Kind
        - State
        - Nodes
        - Message
        - Error
    ManualPoint:
      type: object
      properties:
        ID:
          type: string
        Volumes:
          type: array
          items:
            type: string
      required:
        - ID
        - Volumes
    ManualPointRequest:
      type: object
      properties:
        Volumes:
          description: NAME, NAME@NODE or the id of each volume. The other volumes of their tasks are included.
          type: array
          items:
            type: string
        Stack:
          type: string
      additionalProperties: false
      description: Has exactly one of its fields.
    MemberState:
      type: string
      enum:
        - pending
        - prepared
        - installing
        - emptying
        - rebooting
        - returning
        - done
        - undone
        - skipped
      description: An upgrade goes through `pending`, `prepared`, `installing` and `done`, and perhaps to `undone`. A reboot
        goes through `pending`, `emptying`, `rebooting`, `returning` and `done`. A `skipped` node has the version
        already, or was removed.
    MetricsHistory:
      type: object
      properties:
        StartMs:
          type: integer
          description: Value `i` is the average from `StartMs + i * StepMs` until the next step. Unix milliseconds.
          format: int64
        StepMs:
          type: integer
          description: A multiple of 10 seconds. For times more than a day ago, a multiple of 5 minutes.
          format: int64
        Points:
          type: integer
          format: int64
        Series:
          type: array
          items:
            $ref: "#/components/schemas/Series"
        Warnings:
          type: array
          items:
            type: string
          description: A sentence for each node that did not respond. The managers' coarser copy stands in for it.
      required:
        - StartMs
        - StepMs
        - Points
        - Series
        - Warnings
    MissingFiles:
      type: object
      properties:
        Missing:
          type: array
          items:
            type: string
          description: The digests of the objects that the next pack must have. Empty when the tree is complete.
      required:
        - Missing
    MissingLogs:
      type: object
      properties:
        NodeID:
          type: string
        Node:
          type: string
        Reason:
          type: string
      required:
        - NodeID
        - Node
        - Reason
      description: A node whose lines are missing or incomplete.
    NewerImages:
      type: object
      properties:
        Stack:
          type: string
        Images:
          type: array
          items:
            type: string
        BaseImages:
          type: array
          items:
            type: string
          description: Those from which its running images were built.
        FollowsGit:
          type: boolean
          description: The stack is deployed from a repository.
      required:
        - Stack
        - Images
        - BaseImages
        - FollowsGit
      description: The tags of one stack that pointed to another version at the last daily check.
    NewestRelease:
      type: object
      properties:
        Stack:
          type: string
        Number:
          type: integer
          description: Counts from 1 for each stack.
          format: int64
        Origin:
          type: string
          enum:
            - deploy
            - rollback
            - services
            - variables
            - build
            - run
          description: "`services` stands for changes of single services, as the stock `docker stack deploy` makes them."
        State:
          $ref: "#/components/schemas/ReleaseState"
      required:
        - Stack
        - Number
        - Origin
        - State
    NodeDependent:
      type: object
      properties:
        Kind:
          type: string
          enum:
            - visitors
            - clients
            - backups
            - restore-points
        Text:
          type: string
          description: What it is, and what to do.
      required:
        - Kind
        - Text
      description: Something that a drain does not move, and that fails while the machine is off.
    NodeDrain:
      type: object
      properties:
        NodeID:
          type: string
        Node:
          type: string
          description: Its hostname.
        WaitsFor:
          type: array
          items:
            type: string
          description: Each continues "the drain waits for", such as `volume shop_db to move to worker-1`.
      required:
        - NodeID
        - Node
        - WaitsFor
      description: A drained node that is not empty yet.
    NodeEvent:
      type: string
      enum:
        - drain
        - failure
      description: "`drain`: the node's availability becomes `drain`. `failure`: the node goes down without warning."
    NodeForecast:
      type: object
      properties:
        KeepsMajority:
          type: boolean
          description: False if the other managers have no majority without these nodes. After a failure, nothing is replaced then.
        Tasks:
          type: array
          items:
            $ref: "#/components/schemas/TaskForecast"
          description: The tasks that are meant to run on the nodes.
        Volumes:
          type: array
          items:
            $ref: "#/components/schemas/VolumeForecast"
          description: The volumes that the nodes own. With several nodes, their names have the form `NAME@NODE`.
        Pauses:
          type: array
          items:
            $ref: "#/components/schemas/PauseForecast"
      required:
        - KeepsMajority
        - Tasks
        - Volumes
        - Pauses
      description: It holds as long as nothing else changes.
    NodeUsage:
      type: object
      properties:
        ID:
          type: string
        Name:
          type: string
        Used:
          description: The whole machine. Empty if the node did not respond.
          $ref: "#/components/schemas/Usage"
        Reserved:
          description: The sum of the reservations of its tasks.
          $ref: "#/components/schemas/ResourceAmounts"
        Capacity:
          $ref: "#/components/schemas/ResourceAmounts"
        Headroom:
          description: The bytes of memory that remain if all its tasks reach their estimates. It can be negative.
          type: number
        Tasks:
          type: integer
          format: int64
      required:
        - ID
        - Name
        - Used
        - Reserved
        - Capacity
        - Tasks
    OwnKeyRequest:
      type: object
      properties:
        PublicKey:
          description: An ECDSA P-256 key as PEM.
          type: string
        Name:
          description: The name of a new key.
          type: string
    OwnUser:
      type: object
      properties:
        ID:
          type: string
        Version:
          type: object
          properties:
            Index:
              type: integer
              format: int64
          required:
            - Index
        Spec:
          type: object
          properties:
            Name:
              type: string
            Role:
              description: "`viewer`, `deployer` or `admin`."
              type: string
            Grants:
              description: A user has only `Stacks` and `ViewedStacks`. The others are the options of `essaim stack grant`.
              type: object
              properties:
                Stacks:
                  type: array
                  items:
                    type: string
                ViewedStacks:
                  type: array
                  items:
                    type: string
                Domains:
                  type: array
                  items:
                    type: string
                Ports:
                  type: array
                  items:
                    type: string
                Networks:
                  type: array
                  items:
                    type: string
                Secrets:
                  type: array
                  items:
                    type: string
                Configs:
                  type: array
                  items:
                    type: string
                Volumes:
                  type: array
                  items:
                    type: string
                Middlewares:
                  type: array
                  items:
                    type: string
                HostFolders:
                  type: array
                  items:
                    type: string
                Registries:
                  type: array
                  items:
                    type: string
                Images:
                  type: array
                  items:
                    type: string
                Reach:
                  type: array
                  items:
                    type: string
            Limits:
              type: object
              properties:
                MemoryBytes:
                  type: integer
                  format: int64
                NanoCPUs:
                  type: integer
                  format: int64
                Tasks:
                  type: integer
                  format: int64
                ImageBytes:
                  type: integer
                  description: For a stack's builds, or for a user's `docker load` on each manager.
                  format: int64
                WorkersOnly:
                  description: Keeps the tasks off the managers.
                  type: boolean
          required:
            - Name
            - Role
            - Grants
            - Limits
        Certificates:
          type: array
          items:
            type: object
            properties:
              Fingerprint:
                type: string
              Expires:
                type: string
                format: date-time
            required:
              - Fingerprint
              - Expires
        Delegated:
          description: "For the account of a stack: everything in the stack must fit these grants."
          type: boolean
        Handover:
          description: "Only in the response to a change: lines that say what the user gets with the stacks that are new to it."
          type: array
          items:
            type: string
        StackGrants:
          description: The accounts of the stacks that the user deploys.
          type: array
          items:
            $ref: "#/components/schemas/UserJson"
        Previews:
          description: The stack of each preview that the user sees, by the preview's name.
          type: object
          additionalProperties:
            type: string
      required:
        - ID
        - Version
        - Spec
        - Certificates
    PackageFile:
      type: object
      properties:
        Architecture:
          type: string
        Digest:
          type: string
        NodeID:
          type: string
      required:
        - Architecture
        - Digest
        - NodeID
      description: A Debian package that a manager keeps for an upgrade. The digest is its SHA-256.
    PasskeyRequest:
      type: object
      properties:
        Name:
          type: string
        Response:
          description: The browser's `PublicKeyCredential`, as JSON text.
          type: string
    PauseForecast:
      type: object
      properties:
        Service:
          type: string
        Effect:
          type: string
          description: "Follows the service's name in a sentence: how long it is down, and why."
      required:
        - Service
        - Effect
      description: A service that would have no serving task for a while.
    PendingSettings:
      type: object
      properties:
        Project:
          $ref: "#/components/schemas/RecordedProject"
        Names:
          type: array
          items:
            type: string
          description: The variables in settings. One that `Before` or `After` lacks is not set.
        Before:
          type: object
          additionalProperties:
            type: string
        After:
          type: object
          additionalProperties:
            type: string
        Digest:
          type: string
          description: For the request's `SettingsDigest`.
      required:
        - Project
        - Names
        - Before
        - After
        - Digest
      description: A client converts the project with both sets of values, and sends the changed services with `ApplyVariables`.
    PreviewOptions:
      type: object
      properties:
        Pattern:
          type: string
          description: For names of branches. `*` matches slashes too.
        Domain:
          type: string
          description: Such as `*.test.example.org`.
        Limit:
          type: integer
          format: int64
        SleepMs:
          type: integer
          description: After this time without a request, a preview stops. After the other one, it is removed.
          format: int64
        ExpireMs:
          type: integer
          format: int64
        DataFrom:
          type: string
          description: A stack whose volumes each new preview gets a copy of.
        MemoryBytes:
          type: integer
          description: The most that each task of a preview may use.
          format: int64
      required:
        - Pattern
        - Domain
        - Limit
        - SleepMs
        - ExpireMs
        - DataFrom
        - MemoryBytes
    ProbeReply:
      type: object
      properties:
        Hostname:
          type: string
          description: Of the manager that has tried the ports.
        Blocked:
          type: array
          items:
            type: string
          description: Only TCP ports.
      required:
        - Hostname
        - Blocked
    Problem:
      type: object
      properties:
        ID:
          type: string
          description: The same for as long as the problem lasts, and on every manager.
        Kind:
          $ref: "#/components/schemas/ProblemKind"
        Severity:
          type: string
          enum:
            - critical
            - warning
          description: "`critical`: something does not work now. `warning`: it works, but is at risk or not as it was deployed."
        Subject:
          $ref: "#/components/schemas/ProblemSubject"
        Stack:
          type: string
          description: The subject's stack, or ''.
        Message:
          type: string
          description: "One sentence: what is wrong, and why."
        Reason:
          description: The part of `Message` that says why, if it has one.
          type: string
        CauseCode:
          description: "For a problem that a task or a release shows: the code of its cause."
          type: string
        Advice:
          type: string
          description: "One sentence: what to do. Commands are in double quotes."
        Services:
          type: array
          items:
            type: string
          description: The names of the services that lack tasks because of this problem.
        Since:
          anyOf:
            - type: string
              format: date-time
            - type: "null"
          description: Null if the cluster has not recorded when it began.
      required:
        - ID
        - Kind
        - Severity
        - Subject
        - Stack
        - Message
        - Advice
        - Services
        - Since
      description: One cause, with its effects. The texts may quote containers and nodes, without control characters.
    ProblemKind:
      type: string
      enum:
        - no-majority
        - majority-at-risk
        - node-down
        - node-fault
        - node-condition
        - internal-fault
        - network
        - subnet-overlap
        - disk-full
        - point-deleted
        - points-missing
        - replicas-missing
        - start-waiting
        - stopped-after-reboot
        - not-spread
        - crash-loop
        - unhealthy
        - out-of-memory
        - evicted
        - memory-growth
        - move-skipped
        - cpu-saturated
        - out-of-pids
        - update-paused
        - job-failed
        - release-failed
        - git-unreachable
        - git-undeployed
        - git-drift
        - builder-missing
        - not-contained
        - port-blocked
        - port-exposed
        - port-taken
        - exceeds-grants
        - unreviewed-grant
        - route-conflict
        - proxy
        - proxy-limit
        - route-invalid
        - route-lost
        - route-errors
        - certificate
        - backup
        - no-backup
        - automation-paused
        - volume
        - copy-lags
        - key-expiry
        - alert-undelivered
        - maintenance
        - move-unfinished
    ProblemSubject:
      type: object
      properties:
        Type:
          type: string
          enum:
            - cluster
            - node
            - stack
            - service
            - network
            - volume
            - domain
            - alert
            - user
        ID:
          type: string
          description: "'' if the subject has no id."
        Name:
          type: string
      required:
        - Type
        - ID
        - Name
    ProgramJob:
      type: object
      properties:
        Name:
          type: string
          enum:
            - copy
            - backup
            - decompression
            - checkout
            - proxy
            - replication
        Error:
          description: Missing after a success.
          type: string
      required:
        - Name
      description: A job whose programs are installed.
    ProjectTraits:
      type: object
      properties:
        Folder:
          type: string
          description: The name of the directory.
        Marks:
          type: array
          items:
            type: string
          description: Words that are typical of the project, such as the names of its services and files.
      required:
        - Folder
        - Marks
      description: The facts by which a project is recognised, whichever checkout it comes from.
    PulledImage:
      type: object
      properties:
        Image:
          type: string
        State:
          type: string
          enum:
            - pulled
            - current
            - kept
            - local
            - failed
        Digest:
          description: Only for `pulled` and `current`.
          type: string
        Error:
          description: Only for `failed`.
          type: string
      required:
        - Image
        - State
    RebootReply:
      type: object
      properties:
        ID:
          type: string
          description: "'' if nothing was started."
        Nodes:
          type: array
          items:
            type: object
            properties:
              ID:
                type: string
              Hostname:
                type: string
              Interruptions:
                type: array
                items:
                  type: object
                  properties:
                    Service:
                      type: string
                    Effect:
                      type: string
                  required:
                    - Service
                    - Effect
                description: "`Service` is '' if the managers lose their majority."
            required:
              - ID
              - Hostname
              - Interruptions
      required:
        - ID
        - Nodes
      description: The interruptions hold as long as nothing else changes.
    RecordedProject:
      type: object
      properties:
        Folder:
          type: string
          description: The absolute path of the project's directory on the machine that has read it.
        Named:
          type: array
          items:
            type: string
          description: The Compose files to merge, in their order.
        Files:
          type: object
          additionalProperties:
            type: string
          description: The text of each file, by its path from `Folder`. `-` is standard input.
      required:
        - Folder
        - Named
        - Files
      description: The Compose files and label files of a release.
    RecordedSettings:
      type: object
      properties:
        Project:
          $ref: "#/components/schemas/RecordedProject"
        Names:
          type: array
          items:
            type: string
        Required:
          type: array
          items:
            type: string
          description: Those of `Names` that are used without a default.
        Sources:
          $ref: "#/components/schemas/VariableSources"
      required:
        - Project
        - Names
        - Required
        - Sources
      description: "The variables in settings: in any key but environments, commands, builds, and the content of secrets and
        configs."
    RecoveryMessage:
      type: object
      properties:
        Restored:
          type: string
        Warning:
          type: string
        Missing:
          description: Something that has a backup was not restored.
          type: string
        Advice:
          description: What to do next, in several lines. It comes last.
          type: string
      description: One step of restoring a cluster. Each has one field.
    Release:
      type: object
      properties:
        Stack:
          type: string
        Number:
          type: integer
          description: Counts from 1 for each stack.
          format: int64
        Origin:
          type: string
          enum:
            - deploy
            - rollback
            - services
            - variables
            - build
            - run
          description: "`services` stands for changes of single services, as the stock `docker stack deploy` makes them."
        Selected:
          description: "For a partial release: the services that it was asked to deploy or build."
          type: array
          items:
            type: string
        RollbackTo:
          description: For a rollback, the release whose content it has.
          type: integer
          format: int64
        User:
          type: string
          description: Empty for the local socket.
        Commit:
          type: string
        CommitSubject:
          type: string
        CommitAuthor:
          description: As git has it. Nobody has verified it.
          type: string
        CreatedAt:
          type: string
          format: date-time
        EndedAt:
          type: string
          format: date-time
        State:
          $ref: "#/components/schemas/ReleaseState"
        HasLiveChanges:
          description: True if it has failed, but has verified the new versions of some services and left them running.
          type: boolean
        RunningServices:
          description: "If it has failed or was cancelled, and no later release is complete: the services that still have its
            specs."
          type: array
          items:
            type: string
        Uninterruptible:
          description: The work that must end before the release can be replaced, such as `the migration shop_migrate`.
          type: string
        Error:
          description: Why it has failed, in one sentence.
          type: string
        Cause:
          description: The same for programs.
          $ref: "#/components/schemas/Cause"
        FailedTask:
          description: The task that made it fail. Its log has the details.
          type: string
        LastLines:
          description: The end of that log. It is kept here, because a rollback may remove the task.
          type: array
          items:
            type: string
        LostImages:
          description: Its images that neither a reachable node nor a backup has. A rollback to it would fail.
          type: array
          items:
            type: string
        URLs:
          description: Where visitors reach the stack, at most 10. Only for its newest complete release, and not for viewers.
          type: array
          items:
            type: string
        Ports:
          description: Its published TCP ports, under the same conditions.
          type: array
          items:
            $ref: "#/components/schemas/ReleasePort"
        Notes:
          type: array
          items:
            type: string
          description: "Sentences about the result: a database that stays, migrations that have run, a pause of the site."
        Changes:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseChange"
        Steps:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseStep"
          description: In their order. A rollback adds steps.
      required:
        - Stack
        - Number
        - Origin
        - User
        - CreatedAt
        - State
        - Notes
        - Changes
        - Steps
    ReleaseBuild:
      type: object
      properties:
        Context:
          type: string
          pattern: ^sha256:[a-f0-9]{64}$
          description: The digest of a tree of files that the client has uploaded for this stack. A plan needs no upload.
        Paths:
          description: The tree has only the files of these sources of the Dockerfile. A build that reads others fails.
          type: array
          items:
            type: string
        Contexts:
          description: Each replaces the image or stage of its name, in `FROM` and `--from`.
          type: object
          additionalProperties:
            $ref: "#/components/schemas/AdditionalContext"
        Dockerfile:
          type: string
          minLength: 1
          maxLength: 131072
          description: The text of the Dockerfile.
        Args:
          type: object
          additionalProperties:
            type: string
        Target:
          type: string
        Labels:
          type: object
          additionalProperties:
            type: string
        Secrets:
          description: "For `RUN --mount=type=secret,id=ID`: the data of each ID, in base64. The cluster forgets it after the
            build."
          type: object
          additionalProperties:
            type: string
            format: base64
            contentEncoding: base64
        ExtraHosts:
          description: As `host:address`.
          type: array
          items:
            type: string
        Network:
          type: string
          const: none
        ShmSize:
          description: In bytes.
          type: integer
          minimum: 0
          format: int64
        Platform:
          description: "Such as `linux/arm64`. Default: that of the nodes on which the service can run."
          type: string
          pattern: ^linux\/\w+(\/\w+)?$
        NoCache:
          type: boolean
        Pull:
          type: boolean
        RegistryAuth:
          description: The value of the header X-Registry-Auth for the registries of base images, by domain, such as `docker.io`.
          type: object
          additionalProperties:
            type: string
        Bases:
          description: The other builds of the project that it needs. Each may use those before it.
          maxItems: 20
          type: array
          items:
            $ref: "#/components/schemas/BaseBuild"
      required:
        - Context
        - Dockerfile
      additionalProperties: false
    ReleaseChange:
      type: object
      properties:
        Action:
          type: string
          enum:
            - create
            - update
            - remove
            - run
        Kind:
          type: string
          enum:
            - service
            - job
            - network
            - secret
            - config
            - volume
            - restore point
            - variable
            - image
        Name:
          type: string
        Effect:
          description: What it means for the running stack, such as `replaces its tasks`.
          type: string
        Fields:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseFieldChange"
      required:
        - Action
        - Kind
        - Name
    ReleaseContent:
      type: object
      properties:
        Sources:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseSource"
        Specs:
          type: array
          items:
            type: object
            additionalProperties: {}
          description: Service specs as the Engine API shows them, with the digests of their images.
        Inputs:
          type: object
          additionalProperties:
            type: object
            properties:
              Build:
                description: Its result replaces the image of `Spec`, and of each step in `PreStart` that has the same image.
                $ref: "#/components/schemas/ReleaseBuild"
              Shipped:
                description: Files and directories of the project, which the tasks get as read-only mounts.
                maxItems: 100
                type: array
                items:
                  $ref: "#/components/schemas/ShippedPath"
          description: "By service: the uploaded files from which its images were made."
        NeedsWholeContext:
          description: "By service: whether its builds need their whole contexts. One whose build has not ended is missing."
          type: object
          additionalProperties:
            type: boolean
        VariableUsage:
          $ref: "#/components/schemas/VariableUsage"
        KeptEnvFiles:
          description: Only for the release that runs.
          $ref: "#/components/schemas/KeptEnvFiles"
        RunningValues:
          description: Only for the release that runs.
          $ref: "#/components/schemas/RunningValues"
        Project:
          description: Only if the release came from a client's directory.
          $ref: "#/components/schemas/ProjectTraits"
      required:
        - Sources
        - Specs
        - Inputs
      description: Only for users who may read the stack's variables, because files and specs can contain passwords.
    ReleaseDependency:
      type: object
      properties:
        Service:
          type: string
        Condition:
          default: in-order
          description: "`in-order` stands for a `depends_on` that is a list of names. It only sets the order of the changes."
          type: string
          enum:
            - in-order
            - service_started
            - service_healthy
            - service_completed_successfully
        Required:
          default: true
          description: When false, the release continues if the dependency fails.
          type: boolean
        Restart:
          description: The service restarts when this dependency is restarted, or when a release replaces its tasks.
          type: boolean
      required:
        - Service
    ReleaseFieldChange:
      type: object
      properties:
        Field:
          type: string
          description: The key of the Compose file if it has a common one, and otherwise the field of the API.
        Before:
          description: Missing if the field is added. The values of variables are never shown.
          type: string
        After:
          description: Missing if the field is removed.
          type: string
      required:
        - Field
    ReleaseFile:
      type: object
      properties:
        Name:
          type: string
        External:
          default: false
          type: boolean
        Labels:
          default: {}
          type: object
          additionalProperties:
            type: string
        Data:
          description: Base64. If it is missing, the current data is kept. Only an admin's export returns the data of a secret.
          type: string
        Templating:
          type: object
          properties:
            Name:
              type: string
          required:
            - Name
        Driver:
          type: object
          additionalProperties: {}
      required:
        - Name
      description: A secret or a config.
    ReleaseNetwork:
      type: object
      properties:
        Name:
          type: string
        External:
          default: false
          description: An external network must exist, and is never changed.
          type: boolean
        Request:
          default: {}
          description: The body of `POST /networks/create`.
          type: object
          additionalProperties: {}
      required:
        - Name
    ReleasePlan:
      type: object
      properties:
        Digest:
          type: string
        Changes:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseChange"
          description: Empty if nothing would change.
        Warnings:
          type: array
          items:
            type: string
          description: Sentences for the user, such as that a service is no longer in the file.
        Questions:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseQuestion"
        Token:
          description: Accepts exactly these `Questions`, until a release of the stack completes. Empty if the request needs no
            further consent.
          type: string
        RollbackTo:
          description: For a rollback, the release to which it returns.
          type: integer
          format: int64
        NeedsRelease:
          description: "With `Run`: whether the command needs this release. Otherwise, send the request as the run's `Project`."
          type: boolean
        OnlyStarts:
          description: Set if nothing happens but the start of these services. The stack may then get no new release.
          type: array
          items:
            type: string
        Unrepeated:
          description: The finished services that run again only with `repeat=NAME` in `Confirmed`. They were deployed to run once.
          type: array
          items:
            type: string
        NewHostDirectories:
          description: The host directories that the release creates, with their owners.
          type: array
          items:
            type: object
            properties:
              NodeID:
                type: string
              Path:
                type: string
              UID:
                type: integer
                format: int64
              GID:
                type: integer
                format: int64
            required:
              - NodeID
              - Path
              - UID
              - GID
      required:
        - Digest
        - Changes
        - Warnings
        - Questions
      description: "What a release would do. A release that would be refused has no plan: the route responds with the refusal."
    ReleasePort:
      type: object
      properties:
        Service:
          type: string
        Address:
          type: string
          description: "`host:port`. A port in ingress mode is open on the other nodes too."
      required:
        - Service
        - Address
    ReleaseProject:
      type: object
      properties:
        Folder:
          type: string
          description: The name of the directory.
        Marks:
          type: array
          items:
            type: string
          description: Words that are typical of the project, such as the names of its services and files.
        LacksCommit:
          type: boolean
          description: Whether the checkout lacks the `Commit` of `GET /stacks/{name}`.
        IsInGit:
          description: Whether the directory is in a git repository, even if that has no commit.
          type: boolean
        Untracked:
          $ref: "#/components/schemas/UntrackedSources"
      required:
        - Folder
        - Marks
        - LacksCommit
      description: What the client knows about its directory. With it, the cluster notices the wrong project, or an old checkout.
    ReleaseQuestion:
      type: object
      properties:
        Risk:
          description: What it means to a user, such as `data-loss`. Clients show the entries of one risk as one question.
          type: string
        ID:
          type: string
          description: "The exact effect and its object, for programs. It accepts nothing: see `Token`."
        Text:
          type: string
          description: Says what would happen, and why that may be wrong.
      required:
        - ID
        - Text
      description: A risk that needs the user's consent, such as starting an older database on newer files.
    ReleaseRequest:
      type: object
      properties:
        Confirmed:
          description: The plan's `Token`, if the user accepts its risks. `local-variables` accepts that one risk. The list also
            has the flags `upgrade-database`, `pull` and `skip-traffic-check`.
          type: array
          items:
            type: string
        PlanDigest:
          description: The `Digest` of the plan that the user has reviewed. The release is refused if its plan is another.
          type: string
        TimeoutMs:
          description: "After this time the release fails. Default: 30 minutes, which work on data extends to at most a day."
          type: integer
          format: int64
        Services:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseService"
        Unselected:
          description: "Makes the release partial: the names of the project's other services. The release neither changes, starts,
            awaits nor prunes them."
          type: array
          items:
            type: string
        Inactive:
          description: The services whose profiles are not enabled. They are left alone too, but the release counts as a whole one.
          type: array
          items:
            type: string
        Rebuild:
          description: "When an image is built. `changed`, the default: if any input has changed. `changed-files`: the same, but
            the `BuildArgs` of an earlier build are no change. `missing`: only if the stack has no image for the
            service. `never`: the release is refused in that case."
          type: string
          enum:
            - changed
            - changed-files
            - missing
            - never
        BuildOnly:
          description: The release only builds the images of `Services`, for a later release. It changes no service.
          type: boolean
        BuildArgs:
          description: "With `BuildOnly`: arguments that override those of each build."
          type: object
          additionalProperties:
            type: string
        StopTimeout:
          description: "The seconds between the stop signal and SIGKILL for the replaced tasks. Default: their `stop_grace_period`."
          type: integer
          minimum: 0
          maximum: 86400
          format: int64
        Networks:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseNetwork"
        Secrets:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseFile"
        Configs:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseFile"
        Sources:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseSource"
          description: The Compose files as they were written. A later deployment that names no files uses the same names.
        Commit:
          description: The commit of the project, with `-dirty` if files differ from it.
          type: string
        CommitSubject:
          type: string
        CommitAuthor:
          type: string
        Project:
          $ref: "#/components/schemas/ReleaseProject"
        Variables:
          description: Without it, a rollback to this release brings its values back, and `ApplyVariables` is refused.
          $ref: "#/components/schemas/ReleaseVariables"
        Prune:
          description: Whether to remove the stack's objects that the request does not have. Volumes are never removed.
          type: boolean
        ResolveImage:
          description: "When a tag is looked up in its registry, as for `--resolve-image`. Default: `always`."
          type: string
          enum:
            - always
            - changed
            - never
        KeepsImages:
          description: The user does not expect newer images. Without it, a request that changes nothing is refused if the tag of
            a service without data or `PullPolicy` has moved.
          type: boolean
        NamesNewerImages:
          description: "With `KeepsImages`: the plan still warns of such tags."
          type: boolean
        RegistryAuth:
          description: The value of the header X-Registry-Auth for each image that needs one.
          type: object
          additionalProperties:
            type: string
        Run:
          description: The name of one of the `Services`. The release only prepares a command with its settings, and changes no
            service that runs. `POST /stacks/{name}/runs` then starts the command.
          type: string
        DataFrom:
          description: A stack from which the volumes of this new stack are filled.
          type: string
        LimitsVariables:
          description: No stored value has chosen the client's files, variables or images. A delegated stack needs this.
          type: boolean
        InputsFrom:
          description: The release from whose `Inputs` the client has copied `Build` and `Shipped`. A delegated stack builds none.
          type: integer
          format: int64
        SeedFiles:
          description: "The files that each volume gets as the `Image` of its seed: a `FileList`, and the JSON of its
            `SeedManifest`, as in src/shared/api-types/seeds.ts. Without them, the plan asks about every file that
            production could lose."
          type: array
          items:
            type: object
            properties:
              Volume:
                type: string
              Files:
                type: array
                items:
                  minItems: 2
                  maxItems: 2
                  type: array
                  items:
                    type: string
              Manifest:
                type: string
            required:
              - Volume
              - Files
        NewHostDirectories:
          description: The sources of bind mounts that an admin's release may create as directories, if no node has them.
          type: array
          items:
            type: string
        DataChecks:
          maxItems: 200
          type: array
          items:
            $ref: "#/components/schemas/DataCheck"
        Questions:
          description: The risks that the client has found in the Compose files. The plan lists them with its own.
          maxItems: 1000
          type: array
          items:
            $ref: "#/components/schemas/ReleaseQuestion"
      required:
        - Services
        - Networks
        - Secrets
        - Configs
        - Sources
      description: The stack as it should be. Names are those in the cluster, so they begin with the stack's name as a rule.
    ReleaseService:
      type: object
      properties:
        Spec:
          type: object
          additionalProperties: {}
          description: The body of `POST /services/create`. It names secrets, configs and networks without their ids. A job of the
            release, such as a migration, has the mode `ReplicatedJob`.
        DependsOn:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseDependency"
        PreStart:
          description: "Compose's `pre_start`: specs of jobs that run one after another, before this service is created or changed."
          type: array
          items:
            type: object
            additionalProperties: {}
        Build:
          description: Its result replaces the image of `Spec`, and of each step in `PreStart` that has the same image.
          $ref: "#/components/schemas/ReleaseBuild"
        PullPolicy:
          description: With `always`, each release takes the newest version of the tag, also for its other services. Otherwise the
            stack keeps its version until a pull. `missing` has the effect of `KeepsImages` for this service.
          type: string
          enum:
            - always
            - missing
        MayExit:
          description: "Compose's `restart: \"no\"`: without a restart policy in `Spec`, the service is never restarted."
          type: boolean
        RestartsUnlessStopped:
          description: "Compose's `restart: unless-stopped`: it is no problem if a `docker stop` outlasts a reboot."
          type: boolean
        HasRestartPolicy:
          description: The file has `deploy.restart_policy`, so a container that turns unhealthy is restarted.
          type: boolean
        HasReplicas:
          description: The file has `deploy.replicas`, so a service without a restart policy is always restarted.
          type: boolean
        Recreate:
          description: Its tasks are replaced even if nothing has changed. Their volumes stay.
          type: boolean
        ContainerName:
          description: Compose's `container_name`, by which the routes for containers find the replica. It has no effect on a job.
          type: string
          maxLength: 255
        Shipped:
          description: Files and directories of the project, which the tasks get as read-only mounts.
          maxItems: 100
          type: array
          items:
            $ref: "#/components/schemas/ShippedPath"
      required:
        - Spec
    ReleaseSource:
      type: object
      properties:
        Name:
          type: string
          description: The path below the project's directory.
        Text:
          type: string
        Path:
          description: "Only for a file that was named, and not included or extended: its path from the top of its repository, or
            else as it was named. `-` is standard input."
          type: string
      required:
        - Name
        - Text
    ReleaseState:
      type: string
      enum:
        - running
        - reverting
        - complete
        - failed
        - cancelled
      description: "`running` and `reverting` are the states of a release in progress. `reverting` may have nothing to roll back."
    ReleaseStep:
      type: object
      properties:
        Kind:
          type: string
          enum:
            - build
            - distribute
            - copy
            - job
            - command
            - update
            - remove
            - watch
            - revert
            - point
            - stage
            - stop
            - exchange
            - start
          description: "`command` prepares the command of `Run`. `point` makes restore points. A return to them consists of
            `stage`, `stop`, `exchange` and `start`."
        Name:
          type: string
          description: The service; empty for a step of the whole stack.
        State:
          type: string
          enum:
            - pending
            - running
            - done
            - failed
            - skipped
        Progress:
          description: "How far it is, or what it waits for: `2 of 3 tasks run`."
          type: string
        Crash:
          description: "While the release is in progress: a task of the step that has crashed, and how."
          type: object
          properties:
            TaskID:
              type: string
            Error:
              type: string
            Lines:
              description: "With `watch`, once they have been read: the last lines of its log, without passwords."
              type: array
              items:
                type: string
          required:
            - TaskID
            - Error
      required:
        - Kind
        - Name
        - State
    ReleaseVariables:
      type: object
      properties:
        Sources:
          $ref: "#/components/schemas/VariableSources"
        Services:
          type: array
          items:
            $ref: "#/components/schemas/ServiceTemplates"
        Payloads:
          type: array
          items:
            type: object
            properties:
              Kind:
                type: string
                enum:
                  - secret
                  - config
              Name:
                type: string
              Content:
                $ref: "#/components/schemas/VariableLine"
            required:
              - Kind
              - Name
              - Content
          description: The secrets and configs whose content has variables.
        Settings:
          $ref: "#/components/schemas/RecordedSettings"
        InImages:
          type: array
          items:
            type: string
          description: The names that are part of an `image`.
        Inactive:
          description: The services whose profiles are inactive. Those that are deployed keep their recorded variables.
          type: array
          items:
            type: string
        Fixed:
          type: array
          items:
            type: object
            properties:
              Name:
                type: string
              Place:
                type: string
              IsStored:
                type: boolean
              Value:
                type: string
            required:
              - Name
              - Place
              - IsStored
          description: The uses that only a deployment can change, such as in a build. The cluster keeps only a hash of `Value`.
        Local:
          type: object
          additionalProperties:
            type: string
          description: The used lines of local files, by `FILE:NAME`. The cluster keeps only hashes.
        Filled:
          type: array
          items:
            type: string
          description: The mentioned names that have a value which is not empty.
        Empty:
          type: array
          items:
            type: string
          description: The names that are used without a default and become empty, although the stack does not say so.
      required:
        - Sources
        - Services
        - Payloads
        - InImages
        - Fixed
        - Local
        - Filled
        - Empty
      description: How a release was made from variables. See docs/design/variables.md.
    ResourceAmounts:
      type: object
      properties:
        Cpu:
          type: number
        Memory:
          type: number
      required:
        - Cpu
        - Memory
      description: CPUs, and bytes of memory.
    RestoreTestResult:
      type: object
      properties:
        Time:
          type: string
          format: date-time
        Kind:
          type: string
          description: "`files` were restored, a `service` started on them, or a `dump` was read."
        Error:
          type: string
          description: "'' if it has passed."
      required:
        - Time
        - Kind
        - Error
    RestoredEntry:
      type: object
      properties:
        Name:
          type: string
        Node:
          type: string
        Time:
          type: string
          format: date-time
        KeptAs:
          type: string
          description: The volume that has the replaced data, or ''.
        Stack:
          type: string
          description: The stack that owns the volume, or ''.
        Warning:
          description: Set if the data does not fit the service, as after a migration or a new password. It names the possible
            fixes.
          type: string
        UndoPoint:
          description: The id of the replaced data in the volume's history. Restoring it undoes this restore.
          type: string
        Source:
          $ref: "#/components/schemas/VolumeHistoryEntry"
      required:
        - Name
        - Node
        - Time
        - KeptAs
        - Stack
        - Source
    RestoredVolume:
      type: object
      properties:
        Name:
          type: string
        Node:
          type: string
        Time:
          type: string
          format: date-time
        KeptAs:
          type: string
          description: The volume that has the replaced data, or ''.
        Stack:
          type: string
          description: The stack that owns the volume, or ''.
        Warning:
          description: Set if the data does not fit the service, as after a migration or a new password. It names the possible
            fixes.
          type: string
        UndoPoint:
          description: The id of the replaced data in the volume's history. Restoring it undoes this restore.
          type: string
      required:
        - Name
        - Node
        - Time
        - KeptAs
        - Stack
    RunProgress:
      type: object
      properties:
        State:
          type: string
          enum:
            - waiting
            - ready
            - starting
            - running
            - ended
          description: At `ready`, call `POST /containers/{id}/attach` with the run's id, and then start it.
        Message:
          type: string
          description: What it waits for, or why it has ended without an exit code. With one, what containment has refused it.
        ExitCode:
          description: Only if the command has ended by itself.
          type: integer
          format: int64
      required:
        - State
        - Message
    RunningValues:
      type: object
      properties:
        Files:
          description: Includes the files that git tracks.
          $ref: "#/components/schemas/KeptEnvFiles"
        Shell:
          type: object
          additionalProperties:
            type: string
          description: The values from the shell that services and configs show anyway.
        Withheld:
          type: array
          items:
            type: string
          description: The other variables that had a value. It is the content of a secret, or the cluster has only its hash.
        Inactive:
          type: array
          items:
            type: string
          description: The services whose profiles were inactive.
      required:
        - Files
        - Shell
        - Withheld
        - Inactive
      description: What a client without the project's directory and shell needs to repeat the running release.
    SentRelease:
      type: object
      properties:
        Confirmed:
          description: The plan's `Token`, if the user accepts its risks. `local-variables` accepts that one risk. The list also
            has the flags `upgrade-database`, `pull` and `skip-traffic-check`.
          type: array
          items:
            type: string
        PlanDigest:
          description: The `Digest` of the plan that the user has reviewed. The release is refused if its plan is another.
          type: string
        TimeoutMs:
          description: "After this time the release fails. Default: 30 minutes, which work on data extends to at most a day."
          type: integer
          format: int64
        Services:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseService"
        Networks:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseNetwork"
        Secrets:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseFile"
        Configs:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseFile"
        ResolveImage:
          description: "When a tag is looked up in its registry, as for `--resolve-image`. Default: `always`."
          type: string
          enum:
            - always
            - changed
            - never
        RegistryAuth:
          description: The value of the header X-Registry-Auth for each image that needs one.
          type: object
          additionalProperties:
            type: string
        DataChecks:
          maxItems: 200
          type: array
          items:
            $ref: "#/components/schemas/DataCheck"
        NewHostDirectories:
          description: The sources of bind mounts that an admin's release may create as directories, if no node has them.
          type: array
          items:
            type: string
        ApplyVariables:
          type: boolean
          const: true
        SettingsDigest:
          description: Needed if `GET /stacks/{name}/pending/variables` has `Settings`. `Services` then has only those that these
            change.
          type: string
        Unselected:
          description: "Makes the release partial: the names of the project's other services. The release neither changes, starts,
            awaits nor prunes them."
          type: array
          items:
            type: string
        Inactive:
          description: The services whose profiles are not enabled. They are left alone too, but the release counts as a whole one.
          type: array
          items:
            type: string
        Rebuild:
          description: "When an image is built. `changed`, the default: if any input has changed. `changed-files`: the same, but
            the `BuildArgs` of an earlier build are no change. `missing`: only if the stack has no image for the
            service. `never`: the release is refused in that case."
          type: string
          enum:
            - changed
            - changed-files
            - missing
            - never
        BuildOnly:
          description: The release only builds the images of `Services`, for a later release. It changes no service.
          type: boolean
        BuildArgs:
          description: "With `BuildOnly`: arguments that override those of each build."
          type: object
          additionalProperties:
            type: string
        StopTimeout:
          description: "The seconds between the stop signal and SIGKILL for the replaced tasks. Default: their `stop_grace_period`."
          type: integer
          minimum: 0
          maximum: 86400
          format: int64
        Sources:
          type: array
          items:
            $ref: "#/components/schemas/ReleaseSource"
          description: The Compose files as they were written. A later deployment that names no files uses the same names.
        Commit:
          description: The commit of the project, with `-dirty` if files differ from it.
          type: string
        CommitSubject:
          type: string
        CommitAuthor:
          type: string
        Project:
          $ref: "#/components/schemas/ReleaseProject"
        Variables:
          description: Without it, a rollback to this release brings its values back, and `ApplyVariables` is refused.
          $ref: "#/components/schemas/ReleaseVariables"
        Prune:
          description: Whether to remove the stack's objects that the request does not have. Volumes are never removed.
          type: boolean
        KeepsImages:
          description: The user does not expect newer images. Without it, a request that changes nothing is refused if the tag of
            a service without data or `PullPolicy` has moved.
          type: boolean
        NamesNewerImages:
          description: "With `KeepsImages`: the plan still warns of such tags."
          type: boolean
        Run:
          description: The name of one of the `Services`. The release only prepares a command with its settings, and changes no
            service that runs. `POST /stacks/{name}/runs` then starts the command.
          type: string
        DataFrom:
          description: A stack from which the volumes of this new stack are filled.
          type: string
        LimitsVariables:
          description: No stored value has chosen the client's files, variables or images. A delegated stack needs this.
          type: boolean
        InputsFrom:
          description: The release from whose `Inputs` the client has copied `Build` and `Shipped`. A delegated stack builds none.
          type: integer
          format: int64
        SeedFiles:
          description: "The files that each volume gets as the `Image` of its seed: a `FileList`, and the JSON of its
            `SeedManifest`, as in src/shared/api-types/seeds.ts. Without them, the plan asks about every file that
            production could lose."
          type: array
          items:
            type: object
            properties:
              Volume:
                type: string
              Files:
                type: array
                items:
                  minItems: 2
                  maxItems: 2
                  type: array
                  items:
                    type: string
              Manifest:
                type: string
            required:
              - Volume
              - Files
        Questions:
          description: The risks that the client has found in the Compose files. The plan lists them with its own.
          maxItems: 1000
          type: array
          items:
            $ref: "#/components/schemas/ReleaseQuestion"
        RollbackTo:
          type: integer
          description: The number of a release, or 0 for the newest complete one that differs from what runs.
          format: int64
        OlderDatabases:
          description: Whether known databases get the images of that release too. By default, they never get an older one.
          type: boolean
        Data:
          description: "Whether the volumes return to their restore points too. `RollbackTo: 0` then means the release before the
            last deployment."
          type: boolean
        Keep:
          description: "With `Data`: the volumes and host directories that stay as they are."
          type: array
          items:
            type: string
        OldVariables:
          description: Whether the stack's variables return to their values in that release. By default, they keep the current ones.
          type: boolean
      description: Has one of `Services` with the rest of the stack, `RollbackTo` and `ApplyVariables`.
    Series:
      type: object
      properties:
        ID:
          type: string
          description: The id of the node or service. Otherwise the name. The successive tasks of a slot share a series.
        Name:
          type: string
          description: Such as `worker1`, `shop_web`, `shop_web.2`, or `shop_web/router` for a route.
        Values:
          type: object
          propertyNames:
            type: string
            enum:
              - Cpu
              - Memory
              - DiskRead
              - DiskWrite
              - NetworkIn
              - NetworkOut
              - Restarts
              - DiskUsed
              - DiskSize
              - Requests
              - Errors
              - LatencyP50
              - LatencyP95
              - LatencyP99
          additionalProperties:
            type: array
            items:
              type:
                - number
                - "null"
          description: One value for each step; null where nothing was measured. A metric without any value is absent.
      required:
        - ID
        - Name
        - Values
    ServiceContainment:
      type: object
      properties:
        Name:
          type: string
        HostUse:
          description: Why it keeps the host's user ids even in a contained stack, such as `is privileged`.
          type: string
        ReachesMetadata:
          type: boolean
        ReachesNodePorts:
          type: boolean
          description: Whether it reaches the ports of nodes that are not published.
        Outdated:
          type: boolean
          description: Some of its tasks were made with other settings, and must be replaced.
      required:
        - Name
        - ReachesMetadata
        - ReachesNodePorts
        - Outdated
    ServiceState:
      type: object
      properties:
        Name:
          type: string
        State:
          type: string
          enum:
            - stopping
            - stopped
            - starting
            - started
            - ready
        IsDown:
          description: It was stopped with `Down`, so the next release discards its containers.
          type: boolean
        DependsOn:
          type: array
          items:
            type: string
          description: The services in its `depends_on`.
        Obstacle:
          description: Why it cannot reach the next state now. The cluster keeps trying.
          type: string
        Warning:
          description: Names the nodes that are down, and on which a task may still run that the stop does not wait for.
          type: string
      required:
        - Name
        - State
        - DependsOn
    ServiceTemplates:
      type: object
      properties:
        Name:
          type: string
        EnvFiles:
          type: array
          items:
            type: string
        Environment:
          type: array
          items:
            $ref: "#/components/schemas/VariableLine"
        Literals:
          type: array
          items:
            type: string
          description: The names in `environment` whose values are fixed. No env file replaces them.
        Commands:
          type: array
          items:
            type: object
            properties:
              Field:
                type: string
                enum:
                  - Command
                  - Args
                  - Test
              Words:
                type: array
                items:
                  type: string
              IsLine:
                type: boolean
            required:
              - Field
              - Words
              - IsLine
      required:
        - Name
        - EnvFiles
        - Environment
        - Literals
        - Commands
      description: The environment and the commands of a service, as they were written. A command is a list of words, or a
        line to split.
    ServiceUsage:
      type: object
      properties:
        ID:
          type: string
        Name:
          type: string
        Used:
          description: The sums over its running tasks and its routes.
          $ref: "#/components/schemas/Usage"
        Reserved:
          $ref: "#/components/schemas/ResourceAmounts"
        Limit:
          description: 0 means no limit.
          $ref: "#/components/schemas/ResourceAmounts"
        Estimate:
          description: What the scheduler expects one task to need. Absent until a task was measured.
          $ref: "#/components/schemas/ResourceAmounts"
        Tasks:
          type: integer
          format: int64
      required:
        - ID
        - Name
        - Used
        - Reserved
        - Limit
        - Tasks
    ServiceVersion:
      type: object
      properties:
        Number:
          type: integer
          description: Counts from 1.
          format: int64
        Time:
          type: string
          format: date-time
        User:
          type: string
          description: Empty for the cluster's own actions, and for clients of a manager's socket.
        Cause:
          type: string
          description: Such as "created", "updated", "image updated automatically" or "rolled back to version 3".
        Image:
          type: string
        Current:
          type: boolean
        IsRollback:
          description: A rollback has made it, so the version before it may have failed.
          type: boolean
        Changes:
          type: array
          items:
            $ref: "#/components/schemas/FieldChange"
          description: Compared with the version before. Empty for the oldest one.
        RollbackChanges:
          type: array
          items:
            $ref: "#/components/schemas/FieldChange"
          description: What a rollback to this version would change now.
      required:
        - Number
        - Time
        - User
        - Cause
        - Image
        - Current
        - Changes
        - RollbackChanges
      description: Scaling and restarts do not make a version. A rollback makes a new one.
    ShippedListing:
      type: object
      properties:
        Name:
          type: string
          description: The path in the project, such as `./keys`.
        Untracked:
          maxItems: 2500
          type: array
          items:
            type: array
            items:
              type: string
          description: The files that git does not track, as pairs like those of `SeedFiles`.
        Tracked:
          maxItems: 2500
          type: array
          items:
            type: array
            items:
              type: string
          description: The other files. If the lists are too long, these are left out first.
        IsComplete:
          type: boolean
          description: Whether the two lists have all files.
        UntrackedDigest:
          type: string
          description: Covers all untracked files, including those that are left out.
      required:
        - Name
        - Untracked
        - Tracked
        - IsComplete
        - UntrackedDigest
      description: The files of a read-only mount. A plan compares them with those that run.
    ShippedPath:
      type: object
      properties:
        Context:
          type: string
          pattern: ^sha256:[a-f0-9]{64}$
          description: As `ReleaseBuild.Context`.
        Subpath:
          type: string
          description: The path in that tree; empty for all of it.
        Target:
          type: string
          description: The path in the container.
        Seed:
          description: The files are no mount of their own. Their image becomes this field of the `Seed` of the volume at `Target`.
          type: string
          enum:
            - Image
            - CopyImage
        Listing:
          description: Only without `Seed`.
          $ref: "#/components/schemas/ShippedListing"
      required:
        - Context
        - Subpath
        - Target
      additionalProperties: false
    StackActionReply:
      type: object
      properties:
        Services:
          type: array
          items:
            type: string
          description: The full names of the services to which the action applies.
        Unrepeated:
          description: "Those that it skips: they have finished, and were deployed to run only once. A start that names them runs
            them."
          type: array
          items:
            type: string
      required:
        - Services
    StackActionRequest:
      type: object
      properties:
        Services:
          description: "With or without the stack's prefix. Default: all services."
          type: array
          items:
            type: string
        Exclude:
          description: The full names of services to leave alone, such as those of inactive profiles.
          type: array
          items:
            type: string
        Timeout:
          description: "The seconds between the stop signal and SIGKILL. Default: each service's `stop_grace_period`."
          type: integer
          minimum: 0
          maximum: 86400
          format: int64
        NoDeps:
          description: Act only on the named services, whatever `depends_on` says.
          type: boolean
        Down:
          description: Only for a stop. The next release gives the services new containers, and does not roll them back.
          type: boolean
      additionalProperties: false
    StackContainment:
      type: object
      properties:
        Contained:
          type: boolean
        Services:
          type: array
          items:
            $ref: "#/components/schemas/ServiceContainment"
      required:
        - Contained
        - Services
    StackExport:
      type: object
      properties:
        Services:
          type: array
          items:
            $ref: "#/components/schemas/ExportedService"
        Secrets:
          type: object
          additionalProperties:
            type: string
          description: The data of the services' secrets in base64, by name.
        Configs:
          type: object
          additionalProperties:
            type: string
          description: The same for configs.
        Templates:
          type: array
          items:
            type: string
          description: The names of the secrets and configs that are templates.
        Volumes:
          type: array
          items:
            type: object
            properties:
              ID:
                type: string
              Name:
                type: string
              NodeID:
                type: string
            required:
              - ID
              - Name
              - NodeID
          description: The volumes of all replicas. Volumes on different nodes may have the same name.
      required:
        - Services
        - Secrets
        - Configs
        - Templates
        - Volumes
    StackGit:
      type: object
      properties:
        Stack:
          type: string
        URL:
          type: string
          description: Without the branch.
        Branch:
          type: string
          description: Empty until the server has named its default branch. A tag is `refs/tags/NAME`.
        Files:
          type: array
          items:
            type: string
        AdminRights:
          type: boolean
        HasToken:
          type: boolean
        Registries:
          type: array
          items:
            type: string
          description: The domains for which it has a login.
        DeployKey:
          description: The public key, for SSH.
          type: string
        HostKey:
          description: The fingerprint of the pinned key.
          type: string
        WebhookPath:
          description: Only for those who may deploy the stack.
          type: string
        Error:
          description: Why the repository cannot be read.
          type: string
        StatusError:
          description: Why the forge has refused the last commit status.
          type: string
        Paused:
          description: The cluster was restored, and reads no repository until `essaim backup resume`.
          type: boolean
        Drift:
          type: array
          items:
            type: string
          description: The services that somebody has changed by hand since the last release from git.
        Previews:
          $ref: "#/components/schemas/PreviewOptions"
        Granted:
          description: "Only in the response to the change that delegates the stack: its new grants, as options of `stack grant`."
          type: string
        Branches:
          type: array
          items:
            $ref: "#/components/schemas/FollowedBranch"
          description: The stack's own branch comes first, once the repository was read.
      required:
        - Stack
        - URL
        - Branch
        - Files
        - AdminRights
        - HasToken
        - Registries
        - Drift
        - Branches
    StackGitUpdate:
      type: object
      properties:
        URL:
          description: "`https://…`, `ssh://…` or `git@host:path`, with an optional `#branch` or `#tag`. Another address drops all
            credentials."
          type: string
        Files:
          description: Paths of Compose files in the repository. By default, the usual file at its top.
          type: array
          items:
            type: string
        Token:
          description: "`TOKEN` or `USER:TOKEN`. No route returns it."
          type: string
        RegistryAuth:
          description: Values of the header X-Registry-Auth, by domain. No route returns them.
          type: object
          additionalProperties:
            type: string
        HostKey:
          description: Such as `ssh-ed25519 AAAA…`. Without one, the first key that the server shows is pinned.
          type: string
        CA:
          description: Roots for the server's certificate, as PEM.
          type: string
        WebURL:
          description: The repository's page, if commit statuses cannot go to the host of `URL`.
          type: string
        AdminRights:
          description: Releases get an admin's permissions. So does whoever can push to the branch.
          type: boolean
        Previews:
          description: An empty `Pattern` removes all previews.
          type: object
          properties:
            Pattern:
              type: string
              description: For names of branches. `*` matches slashes too.
            Domain:
              type: string
              description: Such as `*.test.example.org`.
            Limit:
              type: integer
              format: int64
            SleepMs:
              type: integer
              description: After this time without a request, a preview stops. After the other one, it is removed.
              format: int64
            ExpireMs:
              type: integer
              format: int64
            DataFrom:
              type: string
              description: A stack whose volumes each new preview gets a copy of.
            MemoryBytes:
              type: integer
              description: The most that each task of a preview may use.
              format: int64
          additionalProperties: false
        Redeploy:
          description: Deploys the newest commit of the stack or preview, even if it was deployed before.
          type: boolean
        Confirmed:
          description: As in the request for a release, but for the next release only.
          maxItems: 10
          type: array
          items:
            type: string
            maxLength: 200
        RotateWebhook:
          type: boolean
      additionalProperties: false
      description: A field that is absent keeps its value. An empty text removes it.
    StackPullReply:
      type: object
      properties:
        Images:
          type: array
          items:
            $ref: "#/components/schemas/PulledImage"
          description: In the order of the request.
        IsRecorded:
          type: boolean
          description: False if the stack keeps all its versions, because a lookup has failed.
      required:
        - Images
        - IsRecorded
    StackPullRequest:
      type: object
      properties:
        Images:
          maxItems: 300
          type: array
          items:
            type: object
            properties:
              Service:
                type: string
                description: The full name of a service that uses the image. It need not exist yet.
              Image:
                type: string
              RegistryAuth:
                description: "The value of the header X-Registry-Auth. It is not stored. Default: the login that the service has."
                type: string
              OnlyIfMissing:
                description: Keep the stack's version of the tag, if it has one.
                type: boolean
            required:
              - Service
              - Image
            additionalProperties: false
        IgnoreFailures:
          description: Record the other images although a lookup has failed.
          type: boolean
      required:
        - Images
      additionalProperties: false
    StackRunRequest:
      type: object
      properties:
        Service:
          type: string
          description: With or without the stack's prefix.
        Cmd:
          type: array
          items:
            type: string
        Entrypoint:
          description: "`[\"\"]` turns the image's entrypoint off."
          type: array
          items:
            type: string
        Env:
          description: Further variables, as `NAME=value`.
          type: array
          items:
            type: string
        User:
          type: string
        WorkingDir:
          type: string
        Tty:
          type: boolean
        At:
          description: Runs without a network, on a copy of the newest restore point or backup up to this time.
          type: string
        Point:
          description: Works as `At`, with this entry of the volume's history.
          type: string
        Release:
          description: Takes the service's settings from this complete release, whose request had `Run`.
          type: integer
          format: int64
        Project:
          description: Takes the service's settings from this request with `Run`. Its plan must not have `NeedsRelease`.
          $ref: "#/components/schemas/ReleaseRequest"
        NoDeps:
          description: Does not wait for the services that this one needs.
          type: boolean
        Detach:
          description: The command has a log instead of a client's streams.
          type: boolean
        AutoRemove:
          description: "With `Detach`: does not keep the command after its end."
          type: boolean
      required:
        - Service
      additionalProperties: false
      description: A field that is missing or empty keeps the value of the service.
    StackSettingsJson:
      type: object
      properties:
        Name:
          type: string
        Contained:
          description: Absent if neither a release nor an admin has decided that.
          type: boolean
        Git:
          $ref: "#/components/schemas/GitSettings"
      required:
        - Name
    StackSpecs:
      type: object
      properties:
        Specs:
          type: array
          items:
            type: object
            additionalProperties: {}
          description: Those of the stack's services; none for a new stack.
        EarlierSpecs:
          type: array
          items:
            type: object
            additionalProperties: {}
          description: Those of its kept releases.
        Volumes:
          type: array
          items:
            type: string
          description: The names of the stack's volumes, which outlive its services.
        FilledVolumes:
          type: array
          items:
            type: string
          description: Those that a complete release has used. A copy of a client's files goes only into other volumes.
        FeatureLevel:
          type: integer
          description: The cluster's feature level.
          format: int64
        Networks:
          type: array
          items:
            type: object
            properties:
              Id:
                type: string
              Name:
                type: string
              Driver:
                type: string
              Labels:
                type: object
                additionalProperties:
                  type: string
            required:
              - Id
              - Name
              - Driver
          description: All networks of the cluster that the user sees.
        WholeContexts:
          type: array
          items:
            type: string
          description: The services whose builds need their whole contexts, because of ONBUILD.
        VariableUsage:
          description: That of the release that runs, if it has recorded one.
          $ref: "#/components/schemas/VariableUsage"
        KeptEnvFiles:
          $ref: "#/components/schemas/KeptEnvFiles"
        Commit:
          description: That of the newest release that has one, and that is complete or has live changes.
          type: string
        Project:
          description: That of the newest complete or running release that came from a client's directory.
          $ref: "#/components/schemas/ProjectTraits"
        Sources:
          description: The Compose files of the newest deployment, even if that has failed.
          type: array
          items:
            $ref: "#/components/schemas/ReleaseSource"
        Uploads:
          description: The digests of that deployment's build contexts and mounted files.
          type: array
          items:
            type: string
        DeployedAt:
          description: When that deployment began.
          type: string
          format: date-time
        RunningSources:
          description: The Compose files of the running release, or of the last one before it that came from a directory or a
            commit. Without such a release, those of the newest one that has any.
          type: array
          items:
            $ref: "#/components/schemas/ReleaseSource"
      required:
        - Specs
        - EarlierSpecs
        - Volumes
        - FilledVolumes
        - FeatureLevel
        - Networks
        - WholeContexts
      description: What a client has to know about a stack to turn a Compose file into a release.
    StackState:
      type: object
      properties:
        Services:
          type: array
          items:
            $ref: "#/components/schemas/ServiceState"
      required:
        - Services
    StackVariablesBody:
      type: object
      properties:
        Variables:
          type: object
          additionalProperties:
            type: string
          description: "By their keys: `NAME`, or `FILE:NAME` for a variable that only this env file gets."
        Delegated:
          description: Set if others than admins may have written the values.
          type: boolean
      required:
        - Variables
    StackVariablesUpdate:
      type: object
      properties:
        Set:
          type: object
          additionalProperties:
            type: string
        Remove:
          type: array
          items:
            type: string
      additionalProperties: false
      description: Other variables stay as they are.
    StoppedService:
      type: object
      properties:
        Name:
          type: string
        Stack:
          type: string
        Replicas:
          description: The stopped replicas, such as `shop_web.2`. Absent if all are stopped.
          type: array
          items:
            type: string
        WaitingFailovers:
          description: Its replicated volumes that do not fail over until one of their services is started.
          type: array
          items:
            type: string
        LacksGrant:
          description: A start is refused, because the service exceeds the grants of its stack.
          type: boolean
        HasMissedRelease:
          description: A start is refused, because a failed release may have migrated the data without updating the service.
          type: boolean
      required:
        - Name
        - Stack
    SwarmVolume:
      type: object
      properties:
        ID:
          type: string
        Name:
          type: string
        Driver:
          type: string
        Options:
          type: object
          additionalProperties:
            type: string
        Labels:
          type: object
          additionalProperties:
            type: string
        CreatedAt:
          type: string
          format: date-time
        NodeID:
          type: string
        Node:
          type: string
          description: The node's hostname.
        Size:
          type: integer
          description: Disk space in bytes, as last measured. -1 when it is not known.
          format: int64
        Generation:
          type: integer
          description: Rises when the node has seen changed files. A disk that is set back to a lower one is noticed.
          format: int64
        Users:
          type: array
          items:
            type: string
          description: The slots whose data it is, such as `db.1`.
        InUse:
          type: boolean
          description: False if no service and no container needs it.
        Status:
          type: string
          description: What it is doing, or what is wrong with it. '' if there is nothing to say.
        Backup:
          type: string
          description: The state of its backups. '' without backups.
        HasBackup:
          description: There is a backup, and nothing is known to be wrong with it.
          type: boolean
        HasCurrentBackup:
          type: boolean
          description: That backup is not overdue, and no later one has failed.
        MustMove:
          type: boolean
          description: A drain or a constraint requires it on another node.
        Unmovable:
          type: string
          description: Why it stays, although it must move. '' otherwise.
        IsSpared:
          description: It stays on its drained node, and its database cluster works without its tasks.
          type: boolean
        Operation:
          anyOf:
            - type: object
              properties:
                ID:
                  type: string
                NodeID:
                  type: string
              required:
                - ID
                - NodeID
            - type: "null"
          description: The move or other operation that is in progress.
        Arriving:
          type: boolean
          description: An operation has succeeded, and the node has not yet reported the new data. No other operation can start.
        Failures:
          type: array
          items:
            type: object
            properties:
              OperationID:
                type: string
              Reason:
                type: string
            required:
              - OperationID
              - Reason
          description: Operations that have ended without a change since the last successful one.
        Replication:
          description: Only for the driver `replicated`.
          $ref: "#/components/schemas/VolumeReplication"
      required:
        - ID
        - Name
        - Driver
        - Options
        - Labels
        - CreatedAt
        - NodeID
        - Node
        - Size
        - Generation
        - Users
        - InUse
        - Status
        - Backup
        - HasCurrentBackup
        - MustMove
        - Unmovable
        - Operation
        - Arriving
        - Failures
      description: A volume as the swarm knows it.
    TaskForecast:
      type: object
      properties:
        Name:
          type: string
          description: "`shop_db.1`; the service's name for a global service."
        Service:
          type: string
        Outcome:
          type: string
          enum:
            - moves
            - waits
            - stays
            - ends
          description: "`waits`: the service lacks this replica until something changes. `stays`: it waits for its node, and its
            database cluster works without it. `ends`: no replacement is needed."
        Node:
          type: string
          description: The hostname of the node that it moves to; otherwise ''.
        Reason:
          type: string
          description: Why it does not move; otherwise ''.
      required:
        - Name
        - Service
        - Outcome
        - Node
        - Reason
    TaskUsage:
      type: object
      properties:
        ID:
          type: string
        Name:
          type: string
        Used:
          description: The sums over its running tasks and its routes.
          $ref: "#/components/schemas/Usage"
        Reserved:
          $ref: "#/components/schemas/ResourceAmounts"
        Limit:
          description: 0 means no limit.
          $ref: "#/components/schemas/ResourceAmounts"
        ServiceID:
          type: string
        NodeID:
          type: string
      required:
        - ID
        - Name
        - Used
        - Reserved
        - Limit
        - ServiceID
        - NodeID
    TraceStep:
      type: object
      properties:
        Step:
          type: string
        Result:
          type: string
          enum:
            - ok
            - warning
            - failed
        Detail:
          type: string
      required:
        - Step
        - Result
        - Detail
    UntrackedSources:
      type: object
      properties:
        Secrets:
          type: array
          items:
            type: string
        Configs:
          type: array
          items:
            type: string
      required:
        - Secrets
        - Configs
      description: The secrets and configs whose files git does not track. The names lack the suffix of a version.
    UploadedContext:
      type: object
      properties:
        Context:
          type: string
          pattern: ^sha256:[a-f0-9]{64}$
          description: The digest of a tree of files that the client has uploaded for this stack. A plan needs no upload.
        Paths:
          description: The tree has only the files of these sources of the Dockerfile. A build that reads others fails.
          type: array
          items:
            type: string
      required:
        - Context
      additionalProperties: false
    Usage:
      type: object
      propertyNames:
        type: string
        enum:
          - Cpu
          - Memory
          - DiskRead
          - DiskWrite
          - NetworkIn
          - NetworkOut
          - Restarts
          - DiskUsed
          - DiskSize
          - Requests
          - Errors
          - LatencyP50
          - LatencyP95
          - LatencyP99
      additionalProperties:
        type: number
      description: The last 10 seconds. A metric is absent if it was not measured. `Restarts` covers the last hour.
    UserCertificateReply:
      type: object
      properties:
        Certificate:
          type: string
        CA:
          type: string
        Expires:
          type: string
          format: date-time
        LastDate:
          type: string
          format: date-time
          description: The user can renew it until then.
        Address:
          type: string
          description: "`host:port` at which the client reaches the API."
      required:
        - Certificate
        - CA
        - Expires
        - LastDate
        - Address
    UserCertificateRequest:
      type: object
      properties:
        PublicKey:
          description: An ECDSA P-256 key as PEM.
          type: string
        ValidSeconds:
          description: "Default: 365 days."
          type: integer
          format: int64
        KeepOld:
          description: The user's earlier certificates stay valid.
          type: boolean
        Name:
          description: "The name of the key. Default: `file`."
          type: string
        RenewableSeconds:
          description: "For how long the user may renew it. Default: two years, but not at all if `ValidSeconds` is given."
          type: integer
          format: int64
    UserJson:
      type: object
      properties:
        ID:
          type: string
        Version:
          type: object
          properties:
            Index:
              type: integer
              format: int64
          required:
            - Index
        Spec:
          type: object
          properties:
            Name:
              type: string
            Role:
              description: "`viewer`, `deployer` or `admin`."
              type: string
            Grants:
              description: A user has only `Stacks` and `ViewedStacks`. The others are the options of `essaim stack grant`.
              type: object
              properties:
                Stacks:
                  type: array
                  items:
                    type: string
                ViewedStacks:
                  type: array
                  items:
                    type: string
                Domains:
                  type: array
                  items:
                    type: string
                Ports:
                  type: array
                  items:
                    type: string
                Networks:
                  type: array
                  items:
                    type: string
                Secrets:
                  type: array
                  items:
                    type: string
                Configs:
                  type: array
                  items:
                    type: string
                Volumes:
                  type: array
                  items:
                    type: string
                Middlewares:
                  type: array
                  items:
                    type: string
                HostFolders:
                  type: array
                  items:
                    type: string
                Registries:
                  type: array
                  items:
                    type: string
                Images:
                  type: array
                  items:
                    type: string
                Reach:
                  type: array
                  items:
                    type: string
            Limits:
              type: object
              properties:
                MemoryBytes:
                  type: integer
                  format: int64
                NanoCPUs:
                  type: integer
                  format: int64
                Tasks:
                  type: integer
                  format: int64
                ImageBytes:
                  type: integer
                  description: For a stack's builds, or for a user's `docker load` on each manager.
                  format: int64
                WorkersOnly:
                  description: Keeps the tasks off the managers.
                  type: boolean
          required:
            - Name
            - Role
            - Grants
            - Limits
        Certificates:
          type: array
          items:
            type: object
            properties:
              Fingerprint:
                type: string
              Expires:
                type: string
                format: date-time
            required:
              - Fingerprint
              - Expires
        Delegated:
          description: "For the account of a stack: everything in the stack must fit these grants."
          type: boolean
        Handover:
          description: "Only in the response to a change: lines that say what the user gets with the stacks that are new to it."
          type: array
          items:
            type: string
      required:
        - ID
        - Version
        - Spec
        - Certificates
    UserKey:
      type: object
      properties:
        ID:
          type: string
        User:
          type: string
        Kind:
          type: string
          enum:
            - key
            - passkey
            - link
          description: A `link` is one for `essaim login` that nobody has used yet.
        Name:
          type: string
        Created:
          anyOf:
            - type: string
              format: date-time
            - type: "null"
          description: Null if an earlier version has made it.
        LastUsed:
          anyOf:
            - type: string
              format: date-time
            - type: "null"
          description: Up to ten minutes too early.
        Expires:
          type: string
          format: date-time
        LastDate:
          type: string
          format: date-time
          description: Its user can renew it until then.
        MadeWith:
          type: array
          items:
            type: string
          description: The IDs of the keys, sessions and other users that have led to it.
        Current:
          type: boolean
          description: True for the key of this request.
      required:
        - ID
        - User
        - Kind
        - Name
        - Created
        - LastUsed
        - Expires
        - LastDate
        - MadeWith
        - Current
    UserRemoval:
      type: object
      properties:
        Removed:
          type: array
          items:
            type: string
          description: What the user has made for others, and has ended with it.
        Warnings:
          type: array
          items:
            type: string
          description: What the user may still know, and how to replace it.
      required:
        - Removed
        - Warnings
    UserSpecJson:
      type: object
      properties:
        Name:
          type: string
        Role:
          description: "`viewer`, `deployer` or `admin`."
          type: string
        Grants:
          description: A user has only `Stacks` and `ViewedStacks`. The others are the options of `essaim stack grant`.
          type: object
          properties:
            Stacks:
              type: array
              items:
                type: string
            ViewedStacks:
              type: array
              items:
                type: string
            Domains:
              type: array
              items:
                type: string
            Ports:
              type: array
              items:
                type: string
            Networks:
              type: array
              items:
                type: string
            Secrets:
              type: array
              items:
                type: string
            Configs:
              type: array
              items:
                type: string
            Volumes:
              type: array
              items:
                type: string
            Middlewares:
              type: array
              items:
                type: string
            HostFolders:
              type: array
              items:
                type: string
            Registries:
              type: array
              items:
                type: string
            Images:
              type: array
              items:
                type: string
            Reach:
              type: array
              items:
                type: string
        Limits:
          type: object
          properties:
            MemoryBytes:
              type: integer
              format: int64
            NanoCPUs:
              type: integer
              format: int64
            Tasks:
              type: integer
              format: int64
            ImageBytes:
              type: integer
              description: For a stack's builds, or for a user's `docker load` on each manager.
              format: int64
            WorkersOnly:
              description: Keeps the tasks off the managers.
              type: boolean
    VariableFile:
      type: object
      properties:
        Name:
          type: string
          description: The path from the project's directory.
        State:
          type: string
          enum:
            - tracked
            - local
            - missing
          description: A `local` file is not in git, so each colleague may have another one.
        Lines:
          type: array
          items:
            $ref: "#/components/schemas/VariableLine"
          description: Only those that the release uses.
      required:
        - Name
        - State
        - Lines
    VariableLine:
      type: object
      properties:
        Name:
          type: string
        Template:
          description: Its value before `${NAME}` is replaced. Without one, it has the value of the variable of its name.
          type: string
      required:
        - Name
      description: An entry of an env file, or of `environment`.
    VariableSources:
      type: object
      properties:
        Usage:
          $ref: "#/components/schemas/VariableUsage"
        Stack:
          type: object
          additionalProperties:
            type: string
        Shell:
          type: object
          additionalProperties:
            type: string
        Defaults:
          type: array
          items:
            $ref: "#/components/schemas/VariableFile"
          description: "The files for `${NAME}`: `.env`, and those of `include`. The first one that has a name counts."
        EnvFiles:
          type: array
          items:
            $ref: "#/components/schemas/VariableFile"
      required:
        - Usage
        - Stack
        - Shell
        - Defaults
        - EnvFiles
      description: The places from which the templates of a release get their values.
    VariableUsage:
      type: object
      properties:
        Mentioned:
          type: array
          items:
            type: string
          description: The names that the project refers to, as in `${NAME}`.
        EnvFiles:
          type: object
          additionalProperties:
            type: array
            items:
              type: string
          description: "For each env file of a service: the names in it that the stack's variables replace."
        Ambiguous:
          description: The names that the files of different services list with different values. Such a file needs its own
            variable.
          type: array
          items:
            type: string
        Inherited:
          description: "By env file: the further names that version 0.3 has given it. That version omits the field."
          type: object
          additionalProperties:
            type: array
            items:
              type: string
      required:
        - Mentioned
        - EnvFiles
      description: Says which of a stack's variables a project takes. It has no values.
    VolumeForecast:
      type: object
      properties:
        Name:
          type: string
        Size:
          type: integer
          description: In bytes; -1 if it was not measured yet.
          format: int64
        Outcome:
          type: string
          enum:
            - moves
            - fails-over
            - stays
          description: "`fails-over`: a replica takes over, and the newest changes may be lost."
        Node:
          type: string
          description: The hostname of its next owner; '' if it stays.
        Reason:
          type: string
          description: Why it stays; otherwise ''.
      required:
        - Name
        - Size
        - Outcome
        - Node
        - Reason
    VolumeHistory:
      anyOf:
        - type: object
          properties:
            Entries:
              type: array
              items:
                $ref: "#/components/schemas/VolumeHistoryEntry"
            SilentNodes:
              type: array
              items:
                type: string
              description: Empty.
            TargetProblem:
              description: "Only with `check`: why some of the listed backups cannot be restored now."
              type: string
          required:
            - Entries
            - SilentNodes
        - type: object
          properties:
            PartialEntries:
              type: array
              items:
                $ref: "#/components/schemas/VolumeHistoryEntry"
            SilentNodes:
              type: array
              items:
                type: string
              description: The hostnames of nodes that may have further points, and have not responded.
            TargetProblem:
              type: string
          required:
            - PartialEntries
            - SilentNodes
      description: The newest entry comes first. An incomplete list has another name, so that no client takes it for complete.
    VolumeHistoryEntry:
      type: object
      properties:
        ID:
          type: string
          description: Unique for one volume.
        Kind:
          type: string
          enum:
            - periodic
            - release
            - manual
            - removed
            - replaced
            - backup
          description: All kinds except `backup` are restore points, which are lost with their node.
        Time:
          type: string
          format: date-time
        Name:
          type: string
          description: The volume's name, id and stack at that time.
        VolumeID:
          type: string
        Stack:
          type: string
        Node:
          type: string
          description: The hostname of the node that has the point, or that had the volume at its last backup.
        Size:
          type: integer
          description: The volume's size in bytes. -1 when it is not known.
          format: int64
        Release:
          type: integer
          description: The release that ran. 0 when it is not known.
          format: int64
        BeforeRelease:
          type: integer
          description: "For the kind `release`: the release that has made it. Otherwise 0."
          format: int64
        KeptAs:
          type: string
          description: "For the kind `replaced`: the volume that has the data. Otherwise ''."
        LackingBytes:
          description: Set for a restore point that its node has no room to restore, even without caches and history. An estimate.
          type: integer
          format: int64
      required:
        - ID
        - Kind
        - Time
        - Name
        - VolumeID
        - Stack
        - Node
        - Size
        - Release
        - BeforeRelease
        - KeptAs
      description: Earlier data of a volume that can be restored.
    VolumeLoss:
      type: object
      properties:
        VolumeID:
          type: string
        ByMistakeSeconds:
          type: integer
          description: After a wrong command or a bad migration. Restore points and backups count.
          format: int64
        WithNodeSeconds:
          type: integer
          description: After the loss of its node. Replicas and backups count.
          format: int64
        Obstacle:
          type: string
          enum:
            - ""
            - too-large
            - too-busy
            - no-space
            - failed
            - no-response
          description: Why it gets fewer periodic restore points, or why they are not counted.
      required:
        - VolumeID
        - ByMistakeSeconds
        - WithNodeSeconds
        - Obstacle
      description: The span of a volume's latest changes that could not be brought back. -1 if all its data would be lost.
    VolumeReplication:
      type: object
      properties:
        Copies:
          type: array
          items:
            type: object
            properties:
              NodeID:
                type: string
              Node:
                type: string
              Current:
                type: boolean
                description: It is at most `max-lag` behind.
              LagSeconds:
                type: integer
                description: How far it is behind. -1 if that is unknown, also in a stale read that a follower serves.
                format: int64
              MayTakeOver:
                type: boolean
                description: It takes over by itself if the volume's node fails.
            required:
              - NodeID
              - Node
              - Current
              - LagSeconds
              - MayTakeOver
        ForcedNodeID:
          type: string
          description: The node that a user has told to take over; '' if there is none.
        LastFailover:
          anyOf:
            - type: object
              properties:
                Message:
                  type: string
                LostSeconds:
                  type: integer
                  description: Changes of so long may be lost if the old node has stopped.
                  format: int64
                MostLostSeconds:
                  type: integer
                  description: The same if it has only lost its network.
                  format: int64
              required:
                - Message
                - LostSeconds
                - MostLostSeconds
            - type: "null"
          description: Null unless the volume came to its node by a failover. The figures are -1 if they are unknown.
      required:
        - Copies
        - ForcedNodeID
        - LastFailover
    VolumeRestoreRequest:
      type: object
      properties:
        Volumes:
          description: NAME, NAME@NODE or the id of each volume. They are replaced together.
          type: array
          items:
            type: string
        At:
          description: The newest backup up to this time is used.
          type: string
        Keep:
          description: The other volumes of the same tasks that stay as they are. Each must be either here or in `Volumes`.
          type: array
          items:
            type: string
        As:
          description: The name of a new volume to restore into.
          type: string
        Node:
          description: The node that gets the data.
          type: string
        Stack:
          description: The stack that owns the new volume. By default, its name decides.
          type: string
    VolumeUpdate:
      type: object
      properties:
        Driver:
          description: "`local` or `replicated`."
          type: string
        Options:
          type: object
          additionalProperties:
            type: string
        AcceptOlderData:
          description: Lets tasks start although the node's disk was set back to older data.
          type: boolean
      description: A field that is absent keeps its value.
