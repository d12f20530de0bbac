name: Tools
description: Installs Rust and micromamba, with which `cargo xtask` fetches its other tools

runs:
  using: composite
  steps:
    - uses: dtolnay/rust-toolchain@v1
      with:
        toolchain: "1.95"
        components: clippy, llvm-tools, rustfmt
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
