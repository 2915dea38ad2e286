apiVersion: v2
name: compactor
description: Scheduled maintenance of Apache Iceberg tables with CronJobs
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.27.0-0"
icon: https://iceberg.apache.org/assets/images/Iceberg-logo.svg
