# Publishes the images and the book of a release, once a maintainer has made it final.
name: publish
on:
  release:
    types: [released]
permissions:
  contents: read
jobs:
  images:
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - run: .ci/release publish "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
          IMAGE: ghcr.io/${{ github.repository }}
      - uses: actions/upload-pages-artifact@v4
        with: {path: target/book}
  book:
    needs: images
    runs-on: ubuntu-24.04
    environment: github-pages
    permissions:
      pages: write
      id-token: write
    steps:
      - uses: actions/deploy-pages@v4
