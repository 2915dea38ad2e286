# MinIO for ../lakekeeper-minio.yaml. MinIO's own images were withdrawn, so this
# installs the conda-forge package that the test suite uses (scripts/lib.sh).
FROM mambaorg/micromamba:2.3.3-debian12-slim
USER root
RUN micromamba install -y -n base -c conda-forge minio-server==2025.01.20.14.49.07 curl && micromamba clean -y --all
ENV PATH=/opt/conda/bin:/usr/local/bin:/usr/bin:/bin
