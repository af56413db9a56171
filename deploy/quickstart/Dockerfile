# A node of the quick start: Debian with the files of Essaim's packages. The context is the root of the checkout.
# Docker's classic builder must be able to build this file, because not every system has buildx.

FROM debian:12-slim AS system
LABEL essaim.quickstart=image
COPY deploy/package/debian/essaim/control /tmp/control
RUN apt-get update -qq && \
    DEBIAN_FRONTEND=noninteractive apt-get satisfy -y -qq --no-install-recommends \
      "$(sed -n 's/^Depends: //p' /tmp/control)" busybox-static curl nano openssl >/dev/null && \
    rm -rf /tmp/control /var/lib/apt/lists/* /var/cache/apt/*

FROM system AS build
RUN apt-get update -qq && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends npm >/dev/null
# Debian's npm opens a connection for each package, which proxies and small networks do not survive.
RUN npm install --global --loglevel error npm@10
WORKDIR /source
COPY package.json package-lock.json ./
COPY scripts/apt-get.sh scripts/install-modules.sh scripts/
RUN scripts/install-modules.sh

# /opt/client is the essaim command for the laptop. A Mac needs another Node.js than the nodes: this names its npm package.
ARG CLIENT_NODE=
COPY deploy/quickstart/client-node.sh /files/opt/client/node_modules/node/bin/node
RUN mkdir -p /files/opt/client/bin /files/opt/client/node_modules/node/lib && \
    major=$(node_modules/node/bin/node --print 'parseInt(process.versions.node)') && \
    cd /files/opt/client && \
    ln -s /usr/lib/essaim/bin/essaim bin/ && \
    ln -s /usr/lib/essaim/dist /usr/lib/essaim/package.json . && \
    if [ -z "$CLIENT_NODE" ]; then \
      ln -s /usr/lib/essaim/node_modules/node/bin/node /usr/lib/*/libatomic.so.1 node_modules/node/lib/; \
    else \
      npm pack --silent --pack-destination /tmp "$CLIENT_NODE@$major" && \
      tar -xzf /tmp/node-*.tgz -C node_modules/node --strip-components 1 package/bin/node; \
    fi

COPY . .
RUN scripts/package.sh --compression none && for package in out/*.deb; do dpkg-deb --extract "$package" /files; done

FROM system
COPY --from=build /files /
COPY deploy/quickstart/boot.sh /usr/local/sbin/boot
WORKDIR /root
ENTRYPOINT ["tini", "--"]
CMD ["boot"]
