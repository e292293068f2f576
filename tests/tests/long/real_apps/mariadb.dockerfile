# It does not create its database by itself: that is a one-off command.
FROM thermidor/real-apps:12
RUN install -d -o mysql /run/mysqld
VOLUME /notes
EXPOSE 3306
CMD ["mariadbd", "--user=mysql", "--bind-address=0.0.0.0", "--skip-name-resolve", "--innodb-log-file-size=8M"]
